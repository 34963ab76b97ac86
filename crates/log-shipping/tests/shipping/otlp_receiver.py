"""An OTLP/HTTP receiver. The file `mode` selects its answer; `received` gets the records."""

import json
import ssl
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp


def append(name, rows):
    with Path(name).open("a") as file:
        file.writelines(json.dumps(row) + "\n" for row in rows)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        assert self.headers["Content-Type"] == "application/x-protobuf"
        body = self.rfile.read(int(self.headers["Content-Length"]))
        records = [
            {
                "body": record.body.string_value,
                "time": record.time_unix_nano,
                "trace": record.trace_id.hex(),
                **{it.key: it.value.string_value for it in logs.resource.attributes},
            }
            for logs in otlp.ExportLogsServiceRequest.FromString(body).resource_logs
            for scope in logs.scope_logs
            for record in scope.log_records
        ]
        mode, token = Path("mode").read_text(), self.headers["Authorization"]
        append("requests", [time.monotonic()])
        bad = sum(it["body"] == "bad" for it in records)
        if not self.path.endswith("/v1/logs"):
            self.answer(404, b"")
        elif (mode == "strict" and bad) or (mode == "empty" and records):
            self.answer(400, b"a line is bad")
        elif mode == "loki" and not records:
            self.answer(422, b"")
        elif mode == "loki" and bad:
            append("received", [it for it in records if it["body"] != "bad"])
            self.answer(400, f"total ignored: {bad} out of {len(records)} for stream".encode())
        elif mode.isdigit():
            self.answer(int(mode), b"")
        elif mode == "small" and len(body) > 4000:
            self.answer(413, b"")
        elif mode == "token" and token != "Bearer current-token":
            self.answer(401, f"unknown token {token}".encode())
        else:
            response = otlp.ExportLogsServiceResponse()
            good = [it for it in records if it["body"] != "bad"]
            response.partial_success.rejected_log_records = len(records) - len(good)
            response.partial_success.error_message = "bad lines are rejected"
            append("received", good)
            self.answer(200, response.SerializeToString())

    def answer(self, status, body):
        self.send_response_only(status)
        if status == 429:
            self.send_header("Retry-After", "2")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
if Path("cert.pem").exists():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("cert.pem", "key.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
