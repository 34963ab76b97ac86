#!/bin/sh
# Even a purge keeps /var/lib/kelson and its owners: it holds volumes, the log and the seal file.
set -e

if [ "$1" = remove ] && [ -L /etc/apparmor.d/kelson ]; then
    # The profile stays loaded for the tasks that still run.
    rm /etc/apparmor.d/kelson
fi

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
