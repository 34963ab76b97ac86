#!/bin/sh
# Requests a path of this task's server. An HTTP check cannot send the password.
set -eu

send() {
    if command -v bash >/dev/null; then
        # shellcheck disable=SC2016 # Bash expands it.
        bash -c 'exec 3<>"/dev/tcp/$HOST/$PORT" && cat >&3 && cat <&3'
    else
        nc "$HOST" "$PORT"
    fi
}

login=$(printf 'admin:%s' "$(cat password)" | base64 | tr -d '\n')
status=$(printf 'GET %s HTTP/1.0\r\nAuthorization: Basic %s\r\n\r\n' "$1" "$login" | send | sed -n 1p)
echo "$status"
echo "$status" | grep -q '^HTTP/1\.. 200 '
