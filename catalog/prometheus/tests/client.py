"""Queries the servers' HTTP API. For `export`, it is also the workload to discover."""

import json
import os
import sys
import threading
import time
from base64 import b64encode
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

env = os.environ


def await_result(query):
    print("waiting for", query, flush=True)
    url = f"http://{env['NAME']}:9090/api/v1/query?{urlencode({'query': query})}"
    login = b64encode(f"admin:{env['PASSWORD']}".encode()).decode()
    request = Request(url, headers={"Authorization": f"Basic {login}"})
    while True:
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=10) as response:
                if result := json.load(response)["data"]["result"]:
                    print(result)
                    return
        except OSError as error:
            print(error, flush=True)
        time.sleep(1)


def anonymous(path: str) -> None:
    try:
        build_opener(ProxyHandler({})).open(f"http://{env['NAME']}:9090{path}", timeout=10)
    except HTTPError as error:
        if error.code == 401:
            return
        raise
    sys.exit("a request without the password was accepted")


def export(name):
    Path("metrics").write_text(f"probe_{name} 42\n")
    server = HTTPServer((env["HOST"], int(env["PORT"])), SimpleHTTPRequestHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    labels = f"namespace='{env['KELSON_NAMESPACE']}', kind='Job', task='{env['KELSON_TASK_ID']}'"
    await_result(f"probe_{name}{{{labels}}} == 42")
    # Stays until every server has had time to discover it.
    await_result(f"count_over_time(probe_{name}[1h]) >= 5")


{"query": await_result, "export": export, "anonymous": anonymous}[sys.argv[1]](sys.argv[2])
