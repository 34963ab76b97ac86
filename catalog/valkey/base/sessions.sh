# shellcheck shell=bash disable=SC2034,SC2153,SC2154 # sentinel.sh sources this file, and shares its variables.
# Persistent connections, for what is asked several times a second. On a busy node, a new TLS client
# for each question would never answer in time.

trap : PIPE

# Usage: connect FLAG...
# Keeps one valkey-cli per shell, with its input on descriptor 4 and its output on 3.
connect() {
    disconnect
    local pipe=session-$BASHPID
    rm -f "$pipe" && mkfifo -m 600 "$pipe"
    exec 3< <(exec valkey-cli "$@" <"$pipe" 2>&1 3<&- 4>&-)
    client=$!
    exec 4>"$pipe"
    rm "$pipe"
    printf '%s\n' "$login" >&4
}

connect_to() { connect ${TLS:+--tls --cacert "$TLS/ca.crt"} -h "$1" -p "$2"; }

disconnect() {
    [[ -z ${client-} ]] || kill "$client" 2>/dev/null || true
    client=''
}

# Usage: query TIMEOUT COMMAND...
# Sets `answer` without starting a process. The last command must print `end`.
query() {
    answer=''
    if [[ ${client-} ]] && printf '%s\n' "${@:2}" >&4; then
        while read -rt "$1" -u 3 && [[ $REPLY != @(Error|NOAUTH|Could not)* ]]; do
            [[ $REPLY != end ]] || return 0
            answer+=$REPLY$'\n'
        done
    fi
    disconnect
    return 1
}

# Answers each round on its input with `ROUND N STATE [EPOCH PRIMARY]` for Sentinel N.
serve_views() {
    local round state commands=("sentinel master $NAME" "sentinel get-master-addr-by-name $NAME" 'ping end')
    client=''
    trap : PIPE
    while read -r round; do
        while read -rt 0; do read -r round || break 2; done
        if ! query 3 "${commands[@]}"; then
            connect_to "sentinel-$1.$zone" 26379 || true
            query 3 "${commands[@]}" || answer=''
        fi
        answer=${answer//$'\n'/ } state=doubtful
        [[ ! $answer =~ \ flags\ master\ .*\ last-ping-sent\ [0-9]{1,2}\  ]] || state=reached
        [[ $answer != *failover_in_progress* ]] || state=replacing
        if [[ $answer =~ config-epoch.([0-9]+).*\ (valkey-.+).6379.$ ]]; then
            echo "$round $1 $state ${BASH_REMATCH[1]} ${BASH_REMATCH[2]}"
        elif [[ $answer == *'No such'* ]]; then
            echo "$round $1 blank"
        else
            echo "$round $1 down"
        fi
    done
    disconnect
}

# Descriptors 5 to 7 lead to a worker for each Sentinel, and 8 has their answers.
start_workers() {
    local pipe=views-$BASHPID
    rm -f "$pipe" && mkfifo -m 600 "$pipe"
    exec 8<>"$pipe"
    rm "$pipe"
    exec 5> >(exec >&8 2>/dev/null && serve_views 0)
    exec 6> >(exec >&8 2>/dev/null && serve_views 1)
    exec 7> >(exec >&8 2>/dev/null && serve_views 2)
    rounds=0
}

# Sets `elected` and `epoch` to the newest view among the first N Sentinels that have one, `views`
# to their number, `states` to their states, and `blank` to the Sentinels without a view.
ask_sentinels() {
    local round n state number host pending=3
    [[ -v rounds ]] || start_workers
    elected='' epoch=0 views=0 states='' blank=() rounds=$((rounds + 1))
    for n in 5 6 7; do echo $rounds >&$n || fail "a connection's worker has exited"; done
    while ((pending && views < $1)) && read -rt "${PATIENCE:-1}" -u 8 round n state number host; do
        [[ $round == "$rounds" ]] || continue
        pending=$((pending - 1)) states+=" $state"
        if [[ $state == blank ]]; then
            blank+=("$n")
        elif [[ $host ]] && ((views++ == 0 || number > epoch)); then
            epoch=$number elected=$host
        fi
    done
}
