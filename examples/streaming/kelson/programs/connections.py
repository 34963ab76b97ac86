"""Connects to Kafka and Cassandra in the namespace `data`, with TLS and a password."""

import os
import ssl
from typing import Any

from cassandra.auth import PlainTextAuthProvider  # type: ignore[import-not-found]
from cassandra.cluster import Cluster  # type: ignore[import-not-found]

CA = "tls/ca.crt"
KAFKA = "kafka.data:9092"
CASSANDRA = "cassandra.data"
USER = "words"
PASSWORD = os.environ["PASSWORD"]


def kafka_settings(user: str = USER, password: str = PASSWORD) -> dict[str, str]:
    return {
        "bootstrap.servers": KAFKA,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": CA,
        "sasl.mechanism": "PLAIN" if user == "admin" else "SCRAM-SHA-512",
        "sasl.username": user,
        "sasl.password": password,
    }


def cassandra_session(user: str = USER, password: str = PASSWORD) -> Any:
    session = Cluster(
        [CASSANDRA],
        protocol_version=5,
        auth_provider=PlainTextAuthProvider(user, password),
        ssl_context=ssl.create_default_context(cafile=CA),
        ssl_options={"server_hostname": CASSANDRA},
        connect_timeout=30,
        control_connection_timeout=30,
    ).connect()
    session.default_timeout = 60
    return session
