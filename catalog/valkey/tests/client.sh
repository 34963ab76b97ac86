#!/bin/sh
# Uses the primary through its DNS name, with valkey-cli.
set -eu
PATH="$PWD/dist/bin:$PATH"
zone=$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .)

if [ "$1" = --tls ]; then TLS=require && shift; fi

cli() { valkey-cli ${TLS:+--tls --cacert tls/ca.crt} -h "primary.$NAME.$zone.kelson-task.internal" "$@"; }
expect() {
    echo "expected \"$1\", got \"$2\""
    test "$1" = "$2"
}

# During a failover, the name has no endpoint.
until [ "$(cli ping 2>&1)" = PONG ]; do sleep 0.2; done

case "$1" in
write)
    others=$((REPLICAS - 1))
    until [ "$(cli set probe 1 2>&1)" = OK ]; do sleep 0.2; done
    replies=$({
        seq 100 | sed "s/.*/set $2:& &/"
        echo "wait $others 60000"
    } | cli)
    expect 100 "$(echo "$replies" | grep -c OK)"
    expect "$others" "$(echo "$replies" | tail -n 1)"
    ;;
count)
    # Increments a counter until `stop`. It must never repeat a number.
    last=0
    until [ "$(cli get stop 2>&1)" = yes ]; do
        now=$(cli incr counter 2>&1) || continue
        case $now in '' | *[!0-9]*) continue ;; esac
        [ "$now" -gt "$last" ] || expect "more than $last" "$now"
        last=$now
        sleep 0.02
    done
    test "$last" -gt 0
    ;;
stop) expect OK "$(cli set stop yes)" ;;
primary) expect "$2" "$(cli config get replica-announce-ip | sed -n '2s/[.].*//p')" ;;
read)
    shift
    for prefix; do expect "$(seq 100 | cksum)" "$(seq 100 | sed "s/.*/get $prefix:&/" | cli | cksum)"; done
    ;;
absent) expect "" "$(cli keys "$2:*")" ;;
anonymous)
    unset REDISCLI_AUTH
    expect "NOAUTH Authentication required." "$(cli ping)"
    ;;
*) exit 2 ;;
esac
