# shellcheck shell=bash
# A node's cgroups, which are all below its task's.

is_cgroup_v2() { [[ -f /sys/fs/cgroup/cgroup.controllers ]]; }

# Lists this process's directory in each hierarchy.
own_cgroups() {
    if is_cgroup_v2; then
        sed -n 's|^0::|/sys/fs/cgroup|p' /proc/self/cgroup
    else
        sed -En 's|^[0-9]+:(name=)?([a-z_,]+):(.*)|/sys/fs/cgroup/\2\3|p' /proc/self/cgroup
    fi
}

# In bytes, or `max`.
memory_limit() {
    if is_cgroup_v2; then
        cat "$(own_cgroups)/memory.max"
    else
        cat "$(own_cgroups | grep /cgroup/memory)/memory.limit_in_bytes"
    fi
}

# Gives the children of the v2 cgroup $1 its controllers. It can then hold no process, so its
# processes move to the child `init`.
delegate_controllers() {
    local controllers processes process
    mkdir -p "$1/init"
    read -ra controllers <"$1/cgroup.controllers"
    while mapfile -t processes <"$1/cgroup.procs" && ((${#processes[@]})); do
        for process in "${processes[@]}"; do
            echo "$process" 2>/dev/null >"$1/init/cgroup.procs" || [[ ! -d /proc/$process ]]
        done
    done
    echo "${controllers[@]/#/+}" >"$1/cgroup.subtree_control"
}

# Moves this subshell into new cgroups below the task's, which become the node's root cgroups.
enter_cgroups() {
    local parent file
    for parent in $(own_cgroups); do
        if is_cgroup_v2; then parent=${parent%/init}; fi
        mkdir "$parent/kelson-kubelet-$$"
        for file in cpuset.cpus cpuset.mems; do
            [[ ! -f $parent/$file ]] || cat "$parent/$file" >"$parent/kelson-kubelet-$$/$file"
        done
        echo 0 >"$parent/kelson-kubelet-$$/cgroup.procs"
    done
}

# Removes the cgroups of this node, and of killed ones that could not clean up.
remove_cgroups() {
    local group
    find /sys/fs/cgroup -type d -name 'kelson-kubelet-*' -prune | while read -r group; do
        [[ ${group##*-} == "$$" || ! -d /proc/${group##*-} ]] || continue
        find "$group" -depth -type d -delete
        # An older agent does not remove a task's cgroup while that has children.
        [[ ${group##*-} == "$$" || ${group%/*} != */kelson/*/tsk* ]] || rmdir "${group%/*}"
    done 2>/dev/null || true
}

# Replaces /sys with one that shows only the interfaces and cgroups of the node's namespaces.
mount_sys() {
    local hierarchy version=1
    if is_cgroup_v2; then version=2; fi
    # A user namespace can only cover the mounts that it has inherited.
    $UNPRIVILEGED || umount --lazy /sys
    mount -t sysfs -o nosuid,nodev,noexec sysfs /sys
    if ((version == 2)); then
        mount -t cgroup2 cgroup2 /sys/fs/cgroup
        return
    fi
    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    cut -d : -f 2 /proc/self/cgroup | grep . | while read -r hierarchy; do
        mount --mkdir -t cgroup -o "${hierarchy/name=/none,name=}" cgroup "/sys/fs/cgroup/${hierarchy#name=}"
    done
}
