#!/bin/sh
# Usage, as root: in-root-cgroup.sh COMMAND...
# With cgroup v2, an agent enforces no memory limit if it shares a cgroup with the test runner,
# unless that is the root cgroup. The tests of those limits would then fail in CI.
set -eu
[ ! -f /sys/fs/cgroup/cgroup.controllers ] || echo $$ >/sys/fs/cgroup/cgroup.procs
exec "$@"
