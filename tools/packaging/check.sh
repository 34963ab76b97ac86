#!/bin/sh
# Usage: check.sh DIST VERSION
# Unpacks the tarball and the Debian package in DIST, and runs a cluster with their binary: the
# command line, a member with TLS and its schedulers, an agent and a task.
set -eux
dist=$(realpath "$1") version=$2
work=$(mktemp -d)
member='' agent=''
finish() {
    status=$?
    for pid in $agent $member; do kill "$pid" && wait "$pid" || :; done
    [ $status = 0 ] || tail -n 30 "$work"/*.log
    rm -rf "$work"
}
trap finish EXIT

retry() {
    deadline=$(($(date +%s) + 300))
    until "$@"; do
        [ "$(date +%s)" -lt $deadline ]
        sleep 1
    done
}

start_member() {
    kelson kernel --data-dir kernel --repo repo >>member.log 2>&1 &
    member=$!
    retry kelson members
}

commit() {
    git -C repo -c user.name=Test -c user.email=test@example.com commit --quiet -m "$@"
}

deploy() {
    cat >"repo/kelson/$1.yaml" <<END
apiVersion: kelson/v1
kind: Job
metadata: {name: $1}
spec:
  run: {command: sh, args: [-c, "echo output of $1"]}
END
    git -C repo add .
    commit "Run $1"
    (cd repo && kelson validate && kelson wait "job/$1" --revision HEAD --timeout 10m)
    kelson logs "job/$1" | grep "output of $1"
}

(cd "$dist" && sha256sum --check SHA256SUMS)
cd "$work"
tar -xf "$dist"/kelson-*-linux.tar.gz --strip-components=1
dpkg-deb --extract "$dist"/kelson_*.deb deb
cmp bin/kelson deb/usr/bin/kelson
for name in $(env | grep -oE '^(KELSON|XDG)_[A-Z_]*'); do unset "$name"; done
export PATH="$work/bin:$PATH" HOME="$work"
kelson version | grep -x "kelson $version ([0-9a-f]\{8\})"

mkdir -p repo/kelson
git -C repo init --quiet --initial-branch=main
commit Start --allow-empty
kelson kernel init --data-dir kernel --listen 127.0.0.1:0
export KELSON_CREDENTIALS="$work/kernel/admin.credentials"
start_member
address=$(kelson members -o json | grep -o '127.0.0.1:[0-9]*' | head -n 1)
token=$(kelson token create --role agent)
kelson agent join "$address" --token "$token" --data-dir agent --stop-tasks >agent.log 2>&1 &
agent=$!
deploy first

kill -KILL "$member"
wait "$member" || :
start_member
deploy second
kelson logs job/first | grep "output of first"
