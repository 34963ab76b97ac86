#!/bin/sh
# Creates the users and directories. An upgrade restarts the services that are running.
set -e
[ "$1" = configure ] || exit 0

systemd-sysusers kelson.conf
systemd-tmpfiles --create kelson.conf

# AppArmor 3 has no such restriction, and its service would fail on the profile.
if [ -f /etc/apparmor.d/abi/4.0 ]; then
    [ -e /etc/apparmor.d/kelson ] || ln -sf /usr/share/kelson/apparmor/kelson /etc/apparmor.d/kelson
    if aa-enabled --quiet 2>/dev/null; then
        apparmor_parser --replace /etc/apparmor.d/kelson ||
            echo 'kelson: the AppArmor profile did not load, so a rootless agent will fail' >&2
    fi
fi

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
    # One at a time, or the agent would stay down for as long as the kernel takes to restart.
    for unit in kelson-kernel.service kelson-agent.service; do
        "$invoke" try-restart "$unit" ||
            echo 'kelson: a service did not restart; see systemctl status "kelson*"' >&2
    done
fi
