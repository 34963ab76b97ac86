#!/bin/sh
# test.sh STEP: one step of the package test in tools/xtask/src/dist, inside its virtual machine.
set -eux
: "${KELSON_TEST_GUEST:?this script runs only in the test guest}"
data=/var/lib/kelson
export KELSON_CREDENTIALS=$data/kernel/admin.credentials
trap '[ $? = 0 ] || { journalctl --no-pager --lines=50; kelson tasks; }' EXIT

retry() {
    deadline=$(($(date +%s) + 600))
    until "$@"; do
        [ "$(date +%s)" -lt $deadline ]
        sleep 2
    done
}

# The guest has no network manager and no udev.
prepare_network() {
    ip link set lo up
    modprobe tun
    chmod 666 /dev/net/tun
}

start_registry() {
    systemd-run --quiet docker-registry serve /registry.yaml
}

# Each start of the container appends a line to a file in its volume.
has_started() {
    test "$(cat "$(find $data/agent/volumes -name starts)" | wc -l)" -ge "$1"
}

case $1 in
install)
    prepare_network
    (cd /dist && sha256sum --check SHA256SUMS)
    dpkg --install /dist/*.deb
    systemctl start kelson-kernel kelson-agent
    test -z "$(pgrep kelson)"
    test -z "$(find $data -type f)"
    ;;
deploy)
    echo '{version: 0.1, storage: {filesystem: {rootdirectory: /registry}},
        http: {addr: "127.0.0.1:5000"}, log: {level: error}}' >/registry.yaml
    start_registry
    mkdir -p /image/bin
    cp /bin/busybox /image/bin/sh
    cp /bin/busybox /image/bin/sleep
    umoci init --layout /layout
    umoci new --image /layout:1
    umoci insert --image /layout:1 /image /
    retry skopeo --insecure-policy copy --dest-tls-verify=false \
        oci:/layout:1 docker://127.0.0.1:5000/box:1

    mkdir -p /repo/kelson
    cat >/repo/kelson/all.yaml <<'END'
apiVersion: kelson/v1
kind: Service
metadata: {name: box}
spec:
  run:
    image: 127.0.0.1:5000/box:1
    command: /bin/sh
    # Without a handler, PID 1 ignores SIGTERM and delays the reboot by its grace period.
    args: [-c, "echo started >> /data/starts; trap exit TERM; /bin/sleep 99998 & wait"]
  volumes: [{name: data, size: 1Mi, path: /data}]
---
apiVersion: kelson/v1
kind: Service
metadata: {name: plain}
spec:
  run: {command: sleep, args: [99999]}
END
    git -C /repo init --quiet --initial-branch=main
    git -C /repo add .
    git -C /repo -c user.name=Test -c user.email=test@example.com commit --quiet -m Deploy
    chown -R kelson /repo
    echo 'KELSON_KERNEL_FLAGS="--repo /repo"' >>/etc/kelson/kelson.env

    setpriv --reuid=kelson --regid=kelson --init-groups --reset-env \
        kelson kernel init --data-dir $data/kernel --listen 127.0.0.1:7460
    systemctl enable --now kelson-kernel
    retry kelson token create --role agent >/token
    # Without a runtime at first, so that only the packaged service starts the container.
    systemd-run --uid=kelson-agent --unit=join kelson agent join 127.0.0.1:7460 \
        --token "$(cat /token)" --data-dir $data/agent \
        --default-sandbox isolated --container-runtime none
    retry test -e $data/agent/settings.json
    systemctl stop join
    echo 'KELSON_AGENT_FLAGS="--container-runtime runc"' >>/etc/kelson/kelson.env
    systemctl enable --now kelson-agent
    retry has_started 1
    retry kelson exec plain -- test ! -e /repo
    ;;
upgrade)
    tasks=$(pgrep sleep --full --list-full | grep ' 9999[89]$')
    agent=$(systemctl show --property=MainPID kelson-agent)
    dpkg --install /dist/*.deb
    test "$(systemctl show --property=MainPID kelson-agent)" != "$agent"
    retry kelson exec plain -- true
    test "$(pgrep sleep --full --list-full | grep ' 9999[89]$')" = "$tasks"
    grep 'repo /repo' /etc/kelson/kelson.env
    ;;
reboot)
    # QEMU exits on a reset. The next boot's greeting is the reply to this command.
    kexec --load /vmlinuz --reuse-cmdline
    systemctl kexec
    sleep infinity
    ;;
recover)
    test -z "$(pgrep kelson)"
    prepare_network
    start_registry
    systemctl start --no-block multi-user.target
    retry has_started 2
    retry kelson exec plain -- test ! -e /repo
    ;;
purge)
    dpkg --purge kelson
    test ! -e /etc/kelson
    test -e "$KELSON_CREDENTIALS"
    has_started 2
    ;;
esac
