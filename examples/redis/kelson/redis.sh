# What the tasks of redis.yaml run. Kelson says who is the primary: ROLE, PRIMARY_HOST, PRIMARY_PORT_REDIS.
set -eu

case "$1.$ROLE" in
serve.primary)
    exec redis-server redis.conf
    ;;
serve.follower)
    exec redis-server redis.conf --replicaof "$PRIMARY_HOST" "$PRIMARY_PORT_REDIS"
    ;;
ready.primary)
    test "$(redis-cli -h "$HOST" -p "$PORT_REDIS" ping)" = PONG
    ;;
ready.follower)
    # It has the primary's data, and has written them down: only then may it be promoted.
    wanted='^(master_link_status:up|aof_rewrite_in_progress:0|aof_rewrite_scheduled:0)'
    test "$(redis-cli -h "$HOST" -p "$PORT_REDIS" info | grep -cE "$wanted")" = 3
    ;;
dump.*)
    exec redis-cli -h "$PRIMARY_HOST" -p "$PRIMARY_PORT_REDIS" --rdb "$FILE"
    ;;
esac
