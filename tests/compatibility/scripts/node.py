"""The scenarios of `node.tar.xz`: containers, networking, caches, settings and packages.

They need root, the container tools, and network and mount namespaces of their own.
"""

import json
import os
import shutil
import socket
import ssl
import subprocess
from http.client import HTTPException, HTTPSConnection
from typing import Any

from reports import mask
from sandbox import X509_V_FLAG_NO_CHECK_TIME, Sandbox, agent_lock, wait_for

KERNEL_PORT, DNS_PORT, TLS_PORT = 7460, 5353, 8443
SITE = "site.shop.kelson.internal"


def prepare(box: Sandbox) -> None:
    """Provides the container tools, and BusyBox at /mnt, so that the image holds no executable."""
    if [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en", "wl"))]:
        raise RuntimeError("run this under `unshare --net --mount`")
    busybox = shutil.which("busybox")
    if not busybox:
        raise RuntimeError("a static busybox must be on PATH")
    subprocess.run([busybox, "ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/mnt"], check=True)
    shutil.copy(busybox, "/mnt/busybox")
    box.env["PATH"] = os.environ["PATH"]


def fetch(box: Sandbox, path: str) -> tuple[int, str]:
    """Requests a page from the ingress, trusting only the Route's certificate; 0 if that fails."""
    tls = ssl.create_default_context(cafile=box.root / "site.crt")
    tls.verify_flags |= X509_V_FLAG_NO_CHECK_TIME
    connection = HTTPSConnection("localhost", TLS_PORT, context=tls, timeout=30)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


def resolve(name: str) -> list[str]:
    command = ["/mnt/busybox", "nslookup", "-type=a", name, f"127.0.0.1:{DNS_PORT}"]
    answer = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return answer.partition("Name:")[2].split()[2:]


def containers(box: Sandbox) -> Any:
    """Boots the node without flags, a registry or a package mirror, and at first without a kernel."""
    prepare(box)
    with agent_lock():
        box.start("agent", "agent --data-dir agent --stop-tasks", supervised=False)
        wait_for("the ingress presents the stored certificate", lambda: fetch(box, "/")[0])
        found: dict[str, Any] = {"address from the stored catalog": resolve(SITE)}
        box.start_kernel("kernel", KERNEL_PORT)
        wait_for("the container serves", lambda: fetch(box, "/")[0] == 200)
        for path in ("/", "/dependency/greeting", "/data/starts"):
            found[path] = fetch(box, path)
        found["file that a layer deleted"] = fetch(box, "/deleted")[0]
        client = f"exec Service/site -n shop -i -- /mnt/busybox nc {resolve(SITE)[0]} 80"
        request = "GET / HTTP/1.0\r\n\r\n"
        wait_for("the virtual IP answers", lambda: box.run(client, request).stdout)
        found["through the virtual IP"] = box.ok(client, request).splitlines()[-1]
        found["virtual IPs"] = mask(box.json("virtual-ips -A")["items"])
        (agent,) = box.json("agents")["items"]
        found["agent"] = {it: agent[it] for it in ("id", "name", "proxy")}
        found["settings"] = json.loads((box.root / "agent/settings.json").read_text())
        found["objects"] = {
            f"{it['kind']}/{it['name']}": it["generation"] for it in box.json("status -A")["objects"]
        }
        box.stop("agent")
    return found


def packages(box: Sandbox) -> Any:
    """Reads installed packages through a saved context, and changes an option of each."""
    prepare(box)
    box.start_kernel("kernel", KERNEL_PORT)
    del box.env["KELSON_ADDR"], box.env["KELSON_CREDENTIALS"]
    found = {"contexts": box.json("context list")}
    box.git("switch", "-q", "packages")
    found["manifests"] = box.json("render")
    found["password"] = box.ok("secret show valkey-password")
    for name in ("valkey", "postgresql"):
        # The stored agent is not running, so the plan has no capacity once its lease has expired.
        box.ok(f"package upgrade {name} --set memory=700Mi --anyway")
    found["keeps its password"] = box.ok("secret show valkey-password") == found["password"]
    found["has the new option"] = "700Mi" in box.ok("render")
    return found
