#!/usr/bin/env bash
# The tasks of sentinel.yaml. Servers and Sentinels know each other by their members' DNS names.
set -eu
# shellcheck source-path=SCRIPTDIR
. ./common.sh
# shellcheck source-path=SCRIPTDIR
. ./sessions.sh

zone=kelson-task.internal
for part in ${KELSON_NAMESPACE//\// }; do zone=$part.$zone; done
zone=$NAME.$zone
me=$MEMBER.$zone
# A server starts as the replica of this unused address, until role.sh has asked the Sentinels.
nobody=127.0.0.1
# The failover delay during an import, in ms.
suspended=999999999

server() { send "$1" 6379 "${@:2}"; }
sentinel() { send "sentinel-$1.$zone" 26379 "${@:2}"; }
exists() { getent ahostsv4 "$1." >/dev/null; }
servers() {
    local host
    for host in valkey-{0..4}."$zone"; do ! exists "$host" || echo "$host"; done
}
is_master() { [[ $(server "$1" role) == master* ]]; }
field() { server "$1" 'info replication' | sed -n "s/^$2://p"; }
# A replaced Sentinel keeps its ID, so that the majority stays two of three.
sentinel_id() { printf '%040d' "$(($1 + 1))"; }

within() {
    local end=$((SECONDS + $1))
    until "${@:2}"; do
        ((SECONDS <= end)) || return 1
        sleep 0.1
    done
}

down_after() {
    local rest=$FAIL_OVER_AFTER total=0
    local -A unit=([ms]=1 [s]=1000 [m]=60000 [h]=3600000 [d]=86400000)
    while [[ $rest =~ ^([0-9]+)(ms|[smhd])(.*) ]]; do
        total=$((total + 10#${BASH_REMATCH[1]} * ${unit[${BASH_REMATCH[2]}]})) rest=${BASH_REMATCH[3]}
    done
    echo "$total"
}

# Sentinel retries a split vote after twice the failover timeout.
monitor_settings() {
    printf '%s\n' 'auth-user kelson' "auth-pass $internal" "down-after-milliseconds $(down_after)" \
        'failover-timeout 3000' 'parallel-syncs 5'
}
set_command() { echo "sentinel set $NAME $(monitor_settings | paste -sd ' ')"; }

# Announces this member in the next epoch, as the leader of a failover does. Resetting the Sentinels
# instead would let one that is down bring the old primary back.
appoint_self() {
    local n peer next=$((epoch + 1))
    for n in 0 1 2; do
        peer=$(((n + 1) % 3))
        PATIENCE=1 sentinel $n "publish __sentinel__:hello sentinel-$peer.$zone,26379,$(sentinel_id $peer),$next,$NAME,$me,6379,$next" >/dev/null || true
    done
}

# Keeps the election state of the previous run, and drops its settings and any removed replica.
configure_sentinel() {
    local key value host
    umask 077
    within 30 exists "$me" || fail "cannot resolve $me"
    {
        listener_settings
        # The test would delay the restart after a crash by seconds.
        echo 'crash-memcheck-enabled no'
        printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $me" 'announce-port 26379' \
            "myid $(sentinel_id "$ORDINAL")" 'sentinel-user kelson' "sentinel-pass $internal"
        if read -r _ _ _ host _ < <(grep -s '^sentinel monitor ' state/sentinel.conf) && exists "$host"; then
            echo "sentinel monitor $NAME $host 6379 2"
            grep -E '^sentinel ((config|leader|current)-epoch|known-sentinel) ' state/sentinel.conf || true
            for host in $(servers); do grep "^sentinel known-replica $NAME $host " state/sentinel.conf || true; done
            monitor_settings | while read -r key value; do printf '%s\n' "sentinel $key $NAME $value"; done
        fi
    } >state/next.conf
    sync state/next.conf
    mv state/next.conf state/sentinel.conf
}

run_sentinel() {
    local command=(valkey-server "$PWD/state/sentinel.conf" --sentinel) is_renewed=''
    trap 'is_renewed=yes' HUP
    configure_sentinel
    [[ $TLS ]] || exec "${command[@]}"
    [[ $(valkey-server --version) == *v=9.0.* ]] || exec "${command[@]}" --tls-auto-reload-interval 2
    # Sentinel 9.0 loads certificates only at a start. The three restart in turn, to keep a majority.
    trap 'kill $!; wait; exit' TERM
    while :; do
        "${command[@]}" &
        [[ $is_renewed ]] || wait $! || [[ $is_renewed ]]
        [[ $is_renewed ]] || return 0
        sleep $((ORDINAL * 2))
        kill $!
        until wait; do :; done
        is_renewed=''
    done
}

# Sentinel never drops a replica by itself. It finds the others again through a working primary.
forget_removed_replicas() {
    local host replicas
    replicas=$(own "sentinel replicas $NAME")
    [[ $replicas == *s_down* ]] || return 0
    for host in $replicas; do
        [[ $host == valkey-*"$zone" ]] || continue
        if ! exists "$host" && exists "$me"; then own "sentinel reset $NAME" && return; fi
    done
}

is_elected() { ask_sentinels 2 && [[ $elected == "$me" ]] && is_master "$me"; }
is_deposed() { ask_sentinels 2 && [[ -n $elected && $elected != "$me" ]]; }
is_settled() { [[ $(own "sentinel master $NAME") != *failover_in_progress* ]]; }

# These three use the current connection.
ask() { query "${PATIENCE:-2}" "$1" 'ping end'; }
has_offset() { ask 'info replication' && [[ $answer =~ slave_repl_offset:([0-9]+) ]] && ((BASH_REMATCH[1] >= $1)); }
knows_preference() { ask "sentinel replicas $NAME" && [[ $answer == *$'slave-priority\n1\n'* ]]; }

# The primary pauses writes until a replica has all of them, and stays the primary if none does.
# The arguments are a condition for the Sentinel that leads this.
start_failover() {
    local n
    for n in 0 1 2; do
        connect_to "sentinel-$n.$zone" 26379 && ask "sentinel ckquorum $NAME" && [[ $answer == *'OK '[23]' usable'* ]] &&
            within 3 "$@" && ask "sentinel failover $NAME coordinated" && [[ $answer == @(OK|INPROG)* ]] && return
    done
    return 1
}

take_over() {
    local offset host
    connect_to "$me" 6379
    offset=$(field "$elected" master_repl_offset)
    if [[ -z $offset ]] || ! within 3 has_offset "$offset"; then
        echo "$MEMBER does not keep up with the primary" >&2 && return 1
    fi
    for host in $(servers); do
        [[ $host == @("$me"|"$elected") || $(field "$host" slave_priority) != 1 ]] || server "$host" 'config set replica-priority 100' >/dev/null
    done
    trap 'server "$me" "config set replica-priority 100" >/dev/null' EXIT
    ask 'config set replica-priority 1' && start_failover knows_preference && within 10 is_elected
}

switch_over() {
    if is_elected || take_over; then return; fi
    [[ $FORCE == true ]] || fail "the Sentinels did not promote $MEMBER"
    ask_sentinels 3
    ((views + ${#blank[@]} >= 2)) || fail "a promotion needs two running Sentinels"
    server "$me" 'replicaof no one'
    appoint_self
    within 15 is_elected
}

# Sentinel 9.0 crashes if the former primary exits during a coordinated failover, so this also waits
# for one that has already demoted this server.
hand_over() {
    case $(own 'info replication') in
    *master_failover_state:[wf]*) ;;
    *role:master*state=online*) start_failover true || return 0 ;;
    *master_host:valkey-*) ask_sentinels 2 && [[ $elected == "$me" ]] || return 0 ;;
    *) return 0 ;;
    esac
    within 10 is_deposed
}

# Changes the passwords of all running members at once, so that a rolling restart splits nothing.
# A member that is down gets them from its own update.
apply_passwords() {
    local users=("acl setuser kelson resetpass $rights $(quote ">$INTERNAL")" "acl setuser default resetpass $(quote ">$PASSWORD")") host n
    local hint='accepts neither password: revert one of the two secrets, and rotate them in separate commits'
    for host in $(servers); do
        server "$host" "${users[@]}" "config set primaryuser kelson primaryauth $internal" >/dev/null || (($? != 3)) || fail "$host $hint"
    done
    for n in 0 1 2; do
        sentinel $n "${users[@]}" "sentinel config set sentinel-pass $internal" "sentinel set $NAME auth-pass $internal" >/dev/null ||
            (($? != 3)) || fail "sentinel-$n $hint"
    done
}

# Sentinel would replace a primary that replicates another server. `check_sentinel` undoes this.
suspend_failover() {
    local n
    for n in 0 1 2; do sentinel $n "sentinel set $NAME down-after-milliseconds $suspended" >/dev/null || true; done
}

# The readiness check. It also completes an interrupted introduction, and resumes failover once an
# import is over, so that neither depends on a task that may have died.
check_sentinel() {
    local reply
    # By default, Sentinel's knowledge of a replica is up to 10 s old. Only a command changes that.
    reply=$(own 'sentinel debug info-period 1000' "sentinel master $NAME" "sentinel ckquorum $NAME")
    if [[ $reply == *"$suspended"* && $reply =~ role-reported.master|disconnected ]]; then
        # At the first sight, the import may be about to begin.
        if [[ -f import-ended ]]; then own "$(set_command)"; else touch import-ended; fi
    elif [[ -f import-ended ]]; then
        rm import-ended
    elif [[ $reply == *failover-timeout?180000* ]]; then
        own "$(set_command)"
    fi
    [[ $reply == *'OK '[23]' usable'* ]] || fail "${reply##*$'\n'}"
    [[ $reply != *flags?master$'\n'* ]] || forget_removed_replicas
}

case $1 in
serve) run_server "replicaof $nobody 1" 'replica-priority 0' "replica-announce-ip $me" 'replica-announce-port 6379' 'min-replicas-max-lag 3' ;;
role)
    # shellcheck source-path=SCRIPTDIR
    . ./role.sh
    ;;
ready)
    load_renewed_certificate
    [[ -f claim ]] && own ping >/dev/null || { [[ -f promotable ]] && is_in_sync own; } || fail "it is neither the primary nor in sync"
    ;;
alive) is_alive ;;
hand-over) PATIENCE=2 hand_over ;;
settle) within 6 is_settled ;;
sentinel) run_sentinel ;;
sentinel-ready) check_sentinel ;;
switchover) PATIENCE=4 switch_over ;;
passwords)
    [[ $2 == parallel ]] || check_protocol "primary.$zone" 6379
    PATIENCE=10 apply_passwords
    ;;
dump) dump ;;
backup) back_up_to_file ;;
restore)
    valkey-check-rdb "$FILE"
    restore_from_file suspend_failover
    ;;
*) fail "unknown command: $1" ;;
esac
