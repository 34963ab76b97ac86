"""Creates the topic, the table, and a user who can read and write only those."""

import os

from confluent_kafka import admin  # type: ignore[import-not-found]
from connections import PASSWORD, USER, cassandra_session, kafka_settings

kafka = admin.AdminClient(kafka_settings("admin", os.environ["KAFKA_PASSWORD"]))
if "lines" not in kafka.list_topics(timeout=60).topics:
    kafka.create_topics([admin.NewTopic("lines", 2)])["lines"].result(60)
scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
credential = admin.UserScramCredentialUpsertion(USER, scram, PASSWORD.encode())
kafka.alter_user_scram_credentials([credential])[USER].result(60)
for operation in ("READ", "WRITE"):
    acl = admin.AclBinding("TOPIC", "lines", "LITERAL", f"User:{USER}", "*", operation, "ALLOW")
    kafka.create_acls([acl])[acl].result(60)

session = cassandra_session("admin", os.environ["CASSANDRA_PASSWORD"])
session.execute(
    "CREATE KEYSPACE IF NOT EXISTS words WITH replication = {'class': 'NetworkTopologyStrategy'}"
)
# The key includes the record's position in Kafka, so a replay overwrites its earlier rows.
session.execute(
    """CREATE TABLE IF NOT EXISTS words.occurrences (
        word text, part int, position bigint, occurrences bigint,
        PRIMARY KEY (word, part, position))"""
)
session.execute("CREATE ROLE IF NOT EXISTS %s WITH LOGIN = true", [USER])
session.execute("ALTER ROLE %s WITH PASSWORD = %s", [USER, PASSWORD])
session.execute("GRANT SELECT, MODIFY ON words.occurrences TO %s", [USER])
