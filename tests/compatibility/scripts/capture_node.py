"""Runs `sample/node` on a release, to produce the content of `node.tar.xz`."""

import hashlib
import json
import shutil
import subprocess
from pathlib import Path

from node import DNS_PORT, KERNEL_PORT, TLS_PORT, fetch, prepare
from sandbox import Sandbox, wait_for

SAMPLE = Path(__file__).resolve().parent.parent / "sample/node"
KEPT = ("kernel", "agent", "repo", ".config", "site.crt")
BUILD_IMAGE = """
umoci init --layout layout
umoci new --image layout:site
umoci unpack --image layout:site bundle
mkdir bundle/rootfs/srv
echo from the image | tee bundle/rootfs/srv/index.html > bundle/rootfs/srv/deleted
umoci repack --refresh-bundle --image layout:site bundle
rm bundle/rootfs/srv/deleted
umoci repack --image layout:site bundle
umoci config --image layout:site $(printf ' --config.cmd=%s' /mnt/busybox httpd -f -p 8080 -h /srv)
skopeo --insecure-policy copy --retry-times 5 --dest-tls-verify=false oci:layout:site docker://127.0.0.1:5000/site:1
"""
BUILD_MIRROR = """
mkdir -p greeting/DEBIAN apt/lists/partial
echo from the dependency > greeting/greeting
printf '%s\\n' 'Package: greeting' 'Version: 1' 'Architecture: all' 'Maintainer: fixture' 'Description: A file' > greeting/DEBIAN/control
dpkg-deb --build greeting apt/greeting.deb
cd apt
dpkg-scanpackages . > Packages
echo "deb [trusted=yes] copy:$PWD ./" > sources.list
echo "Dir::Etc \\"$PWD\\"; Dir::State \\"$PWD\\"; Dir::Cache \\"$PWD\\"; APT::Sandbox::User root;" > config
APT_CONFIG=$PWD/config apt-get update
"""
BUILD_CERTIFICATE = """
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=localhost \\
    -addext subjectAltName=DNS:localhost -keyout site.key -out site.crt
"""


def deploy(box: Sandbox) -> None:
    for script in (BUILD_MIRROR, BUILD_CERTIFICATE, BUILD_IMAGE):
        subprocess.run(["sh", "-ec", script], cwd=box.root, env=box.env, check=True)
    box.env["APT_CONFIG"] = str(box.root / "apt/config")
    shutil.copytree(SAMPLE, box.repo, dirs_exist_ok=True)
    digest = hashlib.sha256((box.root / "apt/greeting.deb").read_bytes()).hexdigest()
    (box.repo / "kelson/greeting.lock").write_text(f"all greeting=1 {digest}\n")
    box.git("init", "-q", "-b", "main", "--template=")
    address = f"127.0.0.1:{KERNEL_PORT}"
    box.ok(f"kernel init --data-dir ../kernel --name a --listen {address}")
    box.start_kernel("kernel", KERNEL_PORT)
    box.start_agent(
        f"join {address} --token {box.ok('token create --role agent')} --dns 127.0.0.1:{DNS_PORT}"
        f" --dns-upstream none --ingress 127.0.0.1:8080 --ingress-tls 127.0.0.1:{TLS_PORT}"
        " --container-subnet 10.99.0.0/24 --insecure-registry 127.0.0.1:5000",
        capacity="--cpus 8 --memory 8Gi --disk 20Gi",
    )
    pem = (box.root / "site.crt").read_text() + (box.root / "site.key").read_text()
    box.ok("secret encrypt site-tls -n shop", pem)
    box.ok("validate")
    box.git("add", ".")
    box.git("commit", "-qm", "site")
    box.ok("wait Service/site -n shop --revision HEAD")
    wait_for("the ingress serves", lambda: fetch(box, "/")[0] == 200)


def populate(box: Sandbox) -> None:
    prepare(box)
    storage = {"filesystem": {"rootdirectory": str(box.root / "registry")}}
    config = {"version": "0.1", "storage": storage, "http": {"addr": "127.0.0.1:5000"}}
    (box.root / "registry.yml").write_text(json.dumps(config))
    with subprocess.Popen(["docker-registry", "serve", box.root / "registry.yml"]) as registry:
        try:
            deploy(box)
        finally:
            registry.kill()
    # On a branch that is not deployed, because their software is too large for a fixture.
    box.git("switch", "-qc", "packages")
    for name in ("valkey", "postgresql"):
        box.ok(f"package install {name} -n shop --profile dev")
    box.git("switch", "-q", "main")
    credentials = box.env["KELSON_CREDENTIALS"]
    box.ok(f"context set shop --addr {box.env['KELSON_ADDR']} --credentials {credentials} -n shop")
    box.ok("context use shop")
