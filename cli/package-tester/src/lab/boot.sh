#!/bin/sh
# The init process of a drill host, in new network, mount and PID namespaces. It restarts its
# service as the packaged units do. Arguments: `kernel` or `agent`, and that command's flags.
set -eu
mount -t tmpfs none /run
mkdir /run/proc /run/disk
# A user namespace can mount /proc only if some mount of it has no covered file.
mount -t proc none /run/proc
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mount -t tmpfs none /dev/shm
mount -t tmpfs none /dev/net
mknod -m 666 /dev/net/tun c 10 200
# The package creates an account for the agent.
{ cat /etc/passwd && echo "drill:x:$OWNER:$OWNER::/run/disk/home:/bin/false"; } >/run/passwd
echo "drill-task:x:61999:61999::/nonexistent:/bin/false" >>/run/passwd
mount --bind /run/passwd /etc/passwd
mount -o loop "$DISK" /run/disk
install -d -o "$OWNER" -g "$OWNER" -m 700 /run/disk/data /run/disk/home
export HOME=/run/disk/home
if [ -n "${KELSON_DEPENDENCY_CACHE:-}" ]; then
    cache=$KELSON_DEPENDENCY_CACHE
    mkdir /run/upper /run/work
    mount -t overlay none -o "lowerdir=$cache,upperdir=/run/upper,workdir=/run/work" "$cache"
    find "$cache" -maxdepth 2 -exec chown "$OWNER" {} +
fi
for group in $CGROUPS; do
    mkdir -p "$group"
    chown -R "$OWNER" "$group"
    echo 0 >"$group/cgroup.procs"
done
echo booted
exec >&2

# The drill plugs in the network, and then sends the arguments that only the first start gets.
read -r once
role=$1
shift
while :; do
    # shellcheck disable=SC2086 # It is a list of words.
    setpriv --reuid "$OWNER" --regid "$OWNER" --clear-groups \
        "$BINARY" "$role" $once --data-dir /run/disk/data "$@" </dev/null || :
    echo "drill: the service exited"
    once=
    sleep 2
done
