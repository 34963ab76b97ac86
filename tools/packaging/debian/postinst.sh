#!/bin/sh
# Creates the users and directories. An upgrade restarts the services that are running.
set -e
[ "$1" = configure ] || exit 0

systemd-sysusers kelson.conf
systemd-tmpfiles --create kelson.conf

for role in kernel agent; do
    data=/var/lib/kelson/$role
    if [ -f "$data/trust/signer" ] && grep -qs '"installed":"' "$data/programs/programs.json"; then
        echo "kelson: warning: while a Cluster names a binary, the $role keeps running it," \
            "not this package's; to upgrade it, change the Cluster manifest" >&2
    fi
done

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
if [ -n "${2:-}" ]; then
    # deb-systemd-invoke obeys policy-rc.d.
    invoke=$(command -v deb-systemd-invoke) || invoke=systemctl
    # Never the task unit: the new agent adopts its tasks.
    "$invoke" try-restart kelson-kernel.service kelson-agent.service ||
        echo 'kelson: a service did not restart; see systemctl status "kelson*"' >&2
fi
