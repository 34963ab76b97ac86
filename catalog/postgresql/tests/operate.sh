#!/bin/sh
# The operator's part of the tests.
set -eu
cd "$(git rev-parse --show-toplevel)"

call() { kelson framework call stateful "$1" "{\"name\": \"postgresql\", \"member\": \"$2\"}"; }
commit() { git add -A && git -c user.name=test -c user.email=test@localhost commit -qm "$1"; }
primary() {
    kelson framework query stateful members '{"name": "postgresql"}' -o json |
        python3 -c 'import json, sys; print(*(it["name"] for it in json.load(sys.stdin)["items"] if it.get("role") == "primary"))'
}

# Usage: with_archive INSTANCE ARGUMENT...
with_archive() {
    printf %s "$(kelson secret show seaweedfs-secret-key)" | kelson secret encrypt "$1-archive-key"
    commit "Add the archive's key"
    shift
    kelson package "$@" --wait --set archiveUrl=s3://archive/tests --set archiveAccessKey=admin \
        --set archiveEndpoint=http://seaweedfs.default.kelson.internal:8333
}

case $1 in
promote)
    [ "$(primary)" = "$2" ] || call promote "$2"
    until [ "$(primary)" = "$2" ]; do sleep 1; done
    ;;
restart-primary) call restart "$(primary)" ;;
logged) until kelson logs Stateful/postgresql --lines 300 2>&1 | grep -F "$2"; do sleep 2; done ;;
add-store)
    mkdir "$SCRATCH/store"
    printf 'not a real key' | kelson secret encrypt backup-key
    cat >kelson/store.yaml <<END
apiVersion: kelson/v1
kind: BackupStore
metadata: {name: local, namespace: $KELSON_NAMESPACE}
spec: {url: "file://$SCRATCH/store", password: {secretRef: backup-key}}
END
    commit "Add a store"
    ;;
enable-archive)
    kelson package install seaweedfs --profile dev --wait
    with_archive postgresql upgrade postgresql
    ;;
interrupt-archive)
    gateway() { kelson framework call stateful "$1" '{"name": "seaweedfs", "member": "gateway-0"}'; }
    gateway suspend
    kelson exec postgresql -- bash postgresql.sh sql -c 'create table pending (); select pg_switch_wal()'
    until kelson why Service/postgresql-archive-check | grep 'does not reach the archive'; do sleep 5; done
    kelson status
    gateway resume
    ;;
is-encrypted)
    # Without the password, nothing in the archive has the header of gzip.
    kelson exec postgresql -- env PYTHONPATH=cluster:lib:pypi ZONE=default python/bin/python3 -c '
import archive
store = archive.store("postgresql")
found = [it for it in store.s3.Bucket("archive").objects.all() if it.key.endswith(".gz")]
assert any("/wals/" in it.key for it in found) and any("/base/" in it.key for it in found)
assert not any(it.get()["Body"].read(3) == b"\x1f\x8b\x08" for it in found)'
    ;;
recover-copy)
    kelson secret show postgresql-archive-password | kelson secret encrypt copy-archive-password
    with_archive copy install postgresql --catalog catalog --name copy --profile production --set replicas=1 \
        --set etcd=postgresql-etcd --set recoverFrom=postgresql --set "recoverTo=$(cat "$SCRATCH/time")"
    kelson exec copy -- bash postgresql.sh sql -c 'select id from orders' | sort >"$SCRATCH/recovered"
    sort "$SCRATCH/acknowledged" | diff - "$SCRATCH/recovered"
    ;;
*) exit 2 ;;
esac
