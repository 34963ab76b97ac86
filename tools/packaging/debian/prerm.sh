#!/bin/sh
# Stops and disables the services on removal. Tasks keep running until they end or the node reboots.
set -e
[ "$1" = remove ] || exit 0

if [ -d /run/systemd/system ]; then
    # deb-systemd-invoke obeys policy-rc.d.
    invoke=$(command -v deb-systemd-invoke) || invoke=systemctl
    "$invoke" stop kelson-agent.service kelson-kernel.service
fi
# This fails for a masked unit, which must not block the removal.
systemctl disable kelson-agent.service kelson-kernel.service || true
