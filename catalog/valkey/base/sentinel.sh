#!/usr/bin/env bash
# The tasks of sentinel.yaml. Servers and Sentinels know each other by their members' DNS names.
set -eu
# shellcheck source-path=SCRIPTDIR
. ./common.sh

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

# Prints `N EPOCH PRIMARY` for a Sentinel, or only `N` if it monitors nothing yet.
view_of() {
    local reply
    reply=$(PATIENCE=1 sentinel "$1" "sentinel master $NAME" "sentinel get-master-addr-by-name $NAME") || return 0
    if [[ $reply =~ config-epoch.([0-9]+).*[[:space:]](valkey-.+).6379$ ]]; then
        echo "$1 ${BASH_REMATCH[1]} ${BASH_REMATCH[2]}"
    elif [[ $reply == *'No such'* ]]; then
        echo "$1"
    fi
}

# Sets `elected` and `epoch` to the newest view among the first N Sentinels that have one, `views`
# to their number, and `blank` to the Sentinels without a view.
ask_sentinels() {
    local n number host
    elected='' epoch=0 views=0 blank=()
    while ((views < $1)) && read -r n number host; do
        if [[ -z $host ]]; then
            blank+=("$n")
        elif ((views++ == 0 || number > epoch)); then
            epoch=$number elected=$host
        fi
    done < <(
        for n in 0 1 2; do view_of $n 2>/dev/null & done
        wait
    )
}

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
run_sentinel() {
    local key value host
    umask 077
    within 30 exists "$me" || fail "cannot resolve $me"
    {
        listener_settings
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
    exec valkey-server "$PWD/state/sentinel.conf" --sentinel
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
has_offset() { (($(field "$me" slave_repl_offset) + 0 >= $1)); }
is_preferred_by() { sentinel "$1" "sentinel replicas $NAME" | grep -A1 -x 'slave-priority' | grep -qx 1; }

# The primary pauses writes until a replica has all of them, and stays the primary if none does.
# The arguments are a condition for the Sentinel that leads this.
start_failover() {
    local n
    for n in 0 1 2; do
        [[ $(sentinel $n "sentinel ckquorum $NAME") == OK* ]] && within 3 "$@" $n &&
            [[ $(sentinel $n "sentinel failover $NAME coordinated") == OK ]] && return
    done
    return 1
}

take_over() {
    local offset host
    offset=$(field "$elected" master_repl_offset)
    if [[ -z $offset ]] || ! within 3 has_offset "$offset"; then
        echo "$MEMBER does not keep up with the primary" >&2 && return 1
    fi
    for host in $(servers); do
        [[ $(field "$host" slave_priority) != 1 ]] || server "$host" 'config set replica-priority 100' >/dev/null
    done
    trap 'server "$me" "config set replica-priority 100" >/dev/null' EXIT
    server "$me" 'config set replica-priority 1' >/dev/null
    start_failover is_preferred_by && within 10 is_elected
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
ready) [[ -f claim ]] && own ping >/dev/null || { [[ -f promotable ]] && is_in_sync own; } || fail "it is neither the primary nor in sync" ;;
alive) valkey-cli -h "$HOST" -p "$PORT" ping >/dev/null ;;
hand-over) if [[ $(own 'info replication') == *role:master*state=online* ]] && start_failover true; then within 10 is_deposed; fi ;;
sentinel) run_sentinel ;;
sentinel-ready) check_sentinel ;;
switchover) switch_over ;;
passwords) PATIENCE=10 apply_passwords ;;
dump) dump ;;
backup) back_up_to_file ;;
restore)
    valkey-check-rdb "$FILE"
    restore_from_file suspend_failover
    ;;
*) fail "unknown command: $1" ;;
esac
