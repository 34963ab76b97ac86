#!/bin/sh
# Exports the metrics of the server whose ordinal is this task's slot.
set -eu
zone=$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .)

# /scrape would send the password to any address that a caller names.
exec exporter/bin/redis_exporter --disable-scrape-endpoint --web.listen-address="$HOST:$PORT" \
    --redis.addr="redis${TLS:+s}://valkey-$KELSON_SLOT.$NAME.$zone.kelson-task.internal:6379" \
    --redis.user=kelson --tls-ca-cert-file="${TLS:+$TLS/ca.crt}" --connection-timeout=3s
