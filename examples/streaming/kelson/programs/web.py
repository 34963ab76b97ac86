"""POST sends a text to Kafka. GET shows the most frequent words from Cassandra."""

import json
import os
from collections import Counter
from http.server import BaseHTTPRequestHandler, HTTPServer

from confluent_kafka import KafkaError, Producer  # type: ignore[import-not-found]
from connections import cassandra_session, kafka_settings

MAX_TEXT = 65536
TOTALS = "SELECT word, sum(occurrences) FROM words.occurrences GROUP BY word"

kafka = Producer({**kafka_settings(), "message.timeout.ms": 30_000})
cassandra = cassandra_session()


class Handler(BaseHTTPRequestHandler):
    timeout = 10

    def do_GET(self) -> None:
        totals = Counter({word: total for word, total in cassandra.execute(TOTALS)})
        self.answer(200, dict(totals.most_common(100)))

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > MAX_TEXT:
            self.answer(400, {"error": f"send a text of at most {MAX_TEXT} bytes"})
            return
        errors: list[KafkaError | None] = []
        text = self.rfile.read(int(length))
        kafka.produce("lines", text, on_delivery=lambda error, _: errors.append(error))
        kafka.flush()
        if errors == [None]:
            self.answer(202, {"accepted": len(text)})
        else:
            self.answer(503, {"error": str(errors)})

    def answer(self, status: int, body: object) -> None:
        data = json.dumps(body).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


HTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
