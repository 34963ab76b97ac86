# shellcheck shell=bash disable=SC2153,SC2154 # sentinel.sh sets the variables, and sources this file.
# A server's role check. Sentinel decides every failover; this only joins a server that has just
# started to the elected primary, and introduces the first primary to new Sentinels.
#
#   data/joined   the volume has held the elected primary's data
#   claim         the epoch in which this run is the primary
#   resumed       this run has taken the role of its predecessor, and has no claim yet
#   promotable    this run has been in sync, so Sentinel may promote it
export LC_ALL=C

read_info() { query 2 'info replication' 'echo end' && info=$answer && [[ $info == *role:* ]]; }

read_state() {
    # Sentinel closes all connections when it changes a role.
    read_info 2>/dev/null || { connect -s "$socket" && read_info; } || fail "the server does not answer"
    case $info in
    *role:master*) state=master ;;
    *"master_host:$nobody"??master_port:1$'\r'*) state=idle ;;
    *master_host:valkey-*master_link_status:up*) state=following ;;
    *master_host:valkey-*) state=detached ;;
    *) state=restoring ;;
    esac
}

report() {
    [[ $state == master || $state == restoring || ! -f claim ]] || rm claim
    [[ $state != following || ! -f resumed ]] || rm resumed
    if [[ -f claim ]] && read -r <claim; then
        echo "primary $REPLY"
    elif [[ $state == following ]]; then
        echo follower
    else
        echo none
    fi
}

# The first primary of a new, migrated or restored instance. No Sentinel knows its data.
is_founder() { [[ ! -f data/joined && $PRIMARY_MEMBER == "$MEMBER" ]]; }
mark_joined() { [[ -f data/joined ]] || { touch data/joined && sync data; }; }

find_master() {
    local host
    for host in $(servers); do PATIENCE=1 is_master "$host" && echo "$host" && return; done
    return 1
}

# Sentinel would know a server from before a migration by its node's address, and later twice.
are_all_announced() {
    local host
    for host in $(servers); do [[ $(PATIENCE=1 server "$host" 'config get replica-announce-ip') == *"$host" ]] || return 1; done
}

introduce() {
    local n
    for n in "${blank[@]}"; do
        sentinel "$n" "sentinel monitor $NAME $1 6379 2" "$(set_command)" >/dev/null || true
    done
}

# Whether a majority of Sentinels reaches the primary, and none is replacing it.
is_undisputed() {
    ask_sentinels 3
    [[ $states != *replacing* && $states == *reached*reached* ]]
}

# Returns whether nothing is left to do, like `join`.
lead() {
    # Its downtime can still cause a failover, which would discard what it accepts now.
    if [[ -f resumed ]]; then
        is_undisputed || return
        rm resumed
    fi
    if [[ -f claim ]]; then ask_sentinels 3; else ask_sentinels 2; fi
    if [[ $elected == "$me" ]]; then
        if ((views >= 2)); then echo "$epoch" >claim && mark_joined; fi
        introduce "$me"
    elif is_founder && ((views >= 2)); then
        appoint_self
    elif ((views >= 2)); then
        rm -f claim
        # Sentinel demotes a former primary within this time, unless it has been replaced itself.
        if ((SECONDS - since > 20)) && PATIENCE=1 is_master "$elected"; then own "replicaof $elected 6379" >/dev/null; fi
    elif ((views == 1 && ${#blank[@]} == 2)); then
        introduce "$elected"
    elif ((views == 0)) && { is_founder || ((${#blank[@]} == 3)); }; then
        echo 0 >claim
        if ((${#blank[@]} == 3)) && { [[ -f data/joined ]] || are_all_announced; }; then introduce "$me"; fi
    fi
    [[ $elected == "$me" && -f claim && -f data/joined ]]
}

# An empty server never leads, even if it is the elected one: Sentinel then promotes another.
join() {
    local target=
    ask_sentinels 2
    if [[ $state == idle ]] && { is_founder || [[ $elected == "$me" && $views == 2 && -f data/joined ]]; }; then
        target='no one'
        is_founder || touch resumed
    elif ((views == 1 && ${#blank[@]} == 2)); then
        introduce "$elected"
    elif ((views == 2)); then
        if is_master "$elected"; then target="$elected 6379"; fi
    elif ((${#blank[@]} == 3)) || [[ ! -f data/joined ]]; then
        if target=$(find_master); then
            target+=' 6379'
        elif [[ $state == idle && $PRIMARY_MEMBER == "$MEMBER" ]]; then
            target='no one'
        fi
    fi
    # Sentinel may have given it a role meanwhile.
    read_state
    [[ -z $target || $state != "$seen" ]] || own "replicaof $target" >/dev/null
    return 1
}

# With three servers, a primary that is cut off from both others stops taking writes.
limit_lone_writes() {
    local count=0
    if grep -qiE '^ *min-(replicas|slaves)-to-write' extra.conf; then return; fi
    if exists "valkey-1.$zone" && exists "valkey-2.$zone"; then
        [[ $state == following || $info == *state=online* ]] || return 1
        count=1
    fi
    [[ $count == "${required-}" ]] || { own "config set min-replicas-to-write $count" >/dev/null && required=$count; }
}

reconcile() {
    case $state in
    master) lead || return ;;
    following) [[ -f promotable ]] || { is_in_sync own && mark_joined; } || return ;;
    idle | detached) join || return ;;
    restoring) return 0 ;;
    esac
    [[ -f promotable ]] || { own 'config set replica-priority 100' >/dev/null && touch promotable; } || return
    limit_lone_writes
}

trap disconnect EXIT
seen='' due=0
while read_state; do
    report
    [[ $state == "$seen" ]] || seen=$state due=0 since=$SECONDS
    # After a scale-down, the primary must stop requiring a replica at once.
    [[ $info =~ connected_slaves:[0-9]+ && ${BASH_REMATCH[0]} == "${replicas-}" ]] || replicas=${BASH_REMATCH[0]-} due=0 since=$SECONDS
    if ((SECONDS >= due)); then
        if reconcile; then due=$((SECONDS + 5)); else due=$((SECONDS + (SECONDS - since > 5 ? 2 : 0))); fi
        read_state
        report
    fi
    read -rt 0.25 -u 3 || true
done
