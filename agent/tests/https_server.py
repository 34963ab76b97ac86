"""Answers 200 over TLS only to a probe with the expected server name and headers."""

import http.server
import os
import ssl
import sys

names: list[str | None] = []


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        seen = (names[-1], self.headers.get_all("Host"), self.headers["X-Probe"])
        self.send_response(200 if seen == ("shop.example", ["shop.example:443"], "yes") else 421)
        self.end_headers()


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.minimum_version = context.maximum_version = ssl.TLSVersion[sys.argv[1]]
context.load_cert_chain("cert.pem", "key.pem")
context.sni_callback = lambda _socket, name, _context: names.append(name)
host, port = os.environ["LISTEN"].split(":")
server = http.server.HTTPServer((host, int(port)), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
