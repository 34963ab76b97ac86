#!/bin/sh
# Writes prometheus.yml for the cluster's members, and starts the server.
set -eu
PATH="$PWD/dist/bin:$PATH"
addresses=$(echo "$MEMBERS" | tr , '\n' | sed 's|.*://||')

# The token is never sent without TLS.
scheme=http authorization=null tls={}
if grep -q . ca.pem; then
    scheme=https authorization='{type: Bearer, credentials_file: token}' tls='{ca_file: ca.pem}'
fi

# Version 3 rejects a response without a known Content-Type, unless it has this fallback.
fallback=
if prometheus --help 2>&1 | grep -q '^ *--\(\[no-\]\)\?agent '; then fallback='fallback_scrape_protocol: PrometheusText0.0.4'; fi

# Any member can answer, and Prometheus merges identical targets.
discovery() {
    for member in $addresses; do
        cat <<EOF
  - url: "$scheme://$member/v1/endpoints/prometheus?port=$PORT_NAME"
    refresh_interval: $INTERVAL
    authorization: $authorization
    tls_config: $tls
EOF
    done
}

cat - extra.yml >prometheus.yml <<EOF
global: {scrape_interval: $INTERVAL, evaluation_interval: $INTERVAL}
rule_files: [rules.yml]
scrape_configs:
- job_name: prometheus
  basic_auth: {username: admin, password_file: password}
  static_configs: [{targets: ["$HOST:$PORT"]}]
- job_name: kelson
  scheme: $scheme
  authorization: $authorization
  tls_config: $tls
  static_configs: [{targets: [$(echo "$addresses" | sed 's/..*/"&"/' | paste -sd , -)]}]
- job_name: tasks
  $fallback
  http_sd_configs:
$(discovery)
  relabel_configs:
  - {source_labels: [__meta_kelson_namespace], target_label: namespace}
  - {source_labels: [__meta_kelson_kind], target_label: kind}
  - {source_labels: [__meta_kelson_name], target_label: workload}
  - {source_labels: [__meta_kelson_slot], target_label: slot}
  - {source_labels: [__meta_kelson_task], target_label: task}
  - {source_labels: [__meta_kelson_agent], target_label: agent}
EOF

(umask 077 && echo "basic_auth_users: {admin: '$PASSWORD_HASH'}" >web.yml)

exec prometheus --config.file=prometheus.yml --web.config.file=web.yml --web.listen-address="$HOST:$PORT" \
    --storage.tsdb.path=data --storage.tsdb.retention.time="$RETENTION" \
    --storage.tsdb.retention.size="${RETENTION_SIZE%B}B"
