"""Serves Kubernetes' external metrics API on loopback. A metric's value is in the file `metric`."""

import json
import ssl
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

VERSION = "external.metrics.k8s.io/v1beta1"


class Handler(BaseHTTPRequestHandler):
    """Answers discovery, and the query of any metric."""

    def do_GET(self) -> None:
        """Handles one request."""
        path = self.path.partition("?")[0]
        answer: dict[str, object]
        if path == f"/apis/{VERSION}":
            resource = {"name": "load", "namespaced": True, "kind": "ExternalMetricValueList"}
            answer = {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": VERSION}
            answer["resources"] = [{**resource, "verbs": ["get"]}]
        elif path.startswith(f"/apis/{VERSION}/namespaces/"):
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            item = {"metricName": "load", "timestamp": now, "value": Path("metric").read_text()}
            answer = {"kind": "ExternalMetricValueList", "apiVersion": VERSION, "items": [item]}
        else:
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        body = json.dumps(answer).encode()
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.crt", "server.key")
server = ThreadingHTTPServer(("127.0.0.1", 6444), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
