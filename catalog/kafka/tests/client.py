"""Writes records with acks=all and reads them, with TLS and SASL if it has a password."""

import os
import re
import socket
import ssl
import sys
import time
import uuid
from collections import Counter
from urllib.request import urlopen

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

WORKLOAD = ".".join([os.environ["NAME"], *reversed(os.environ["KELSON_NAMESPACE"].split("/"))])
SERVICE = f"{WORKLOAD}.kelson.internal"
PASSWORD = os.environ.get("PASSWORD")
PLAINTEXT = {"bootstrap.servers": f"{SERVICE}:9092", "broker.address.family": "v4"}
SECURE = {
    **PLAINTEXT,
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": "tls/ca.crt",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "admin",
    "sasl.password": PASSWORD,
}
CLUSTER = SECURE if PASSWORD else PLAINTEXT
PARTITIONS, RECORDS = 6, 120
# Metadata version 1, for all topics.
METADATA_REQUEST = b"\0\0\0\16\0\3\0\1\0\0\0\0" + b"\xff" * 6


def create(topic, partitions, replicas=-1):
    admin = AdminClient(CLUSTER)
    request = NewTopic(topic, int(partitions), int(replicas))
    if replicas == "1":
        # Kafka's own assignment can leave a broker out.
        brokers = [[it % int(os.environ["BROKERS"])] for it in range(int(partitions))]
        request = NewTopic(topic, int(partitions), replica_assignment=brokers)
    admin.create_topics([request])[topic].result(60)


def send(producer, topic, values):
    """Returns the errors."""
    results = []
    for index, value in enumerate(values):
        producer.produce(
            topic, value, partition=index % PARTITIONS, on_delivery=lambda it, _: results.append(it)
        )
    producer.flush()
    assert len(results) == len(values)
    return [it for it in results if it]


def consumer():
    settings = {"group.id": "test", "enable.auto.commit": False, "enable.partition.eof": True}
    # The end of a partition is reported after an empty fetch, which must fit between two writes.
    return Consumer({**CLUSTER, **settings, "fetch.wait.max.ms": 20})


def stored(topic, partitions):
    reader = consumer()
    reader.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in range(partitions)])
    found, ended = set(), set()
    while len(ended) < partitions:
        record = reader.poll(60)
        assert record is not None, f"only the partitions {ended} of {topic} could be read"
        if not record.error():
            found.add(record.value().decode())
        elif record.error().code() == KafkaError._PARTITION_EOF:
            ended.add(record.partition())
    return found


def with_coordinator(request):
    """The group coordinator is unavailable while it creates or loads the offsets topic."""
    for _ in range(60):
        try:
            return request()
        except KafkaException:
            time.sleep(1)
    return request()


def write(topic, replicas=-1):
    """Creates and fills a topic, and commits an offset."""
    create(topic, PARTITIONS, replicas)
    errors = send(Producer(CLUSTER), topic, [str(it) for it in range(RECORDS)])
    assert not errors, errors
    group, offsets = consumer(), [TopicPartition(topic, 0, 7)]
    with_coordinator(lambda: group.commit(offsets=offsets, asynchronous=False))


def read(*topics):
    group, partitions = consumer(), [TopicPartition(it, 0) for it in topics]
    for topic in topics:
        assert stored(topic, PARTITIONS) == {str(it) for it in range(RECORDS)}, topic
    offsets = with_coordinator(lambda: group.committed(partitions, 60))
    assert {it.offset for it in offsets} == {7}, offsets


def spread(topic, copies):
    """Each broker has a replica, and each partition has `copies` in different zones."""
    admin = AdminClient(CLUSTER)
    racks = {it.id: it.rack for it in admin.describe_cluster().result(60).nodes}
    partitions = admin.list_topics(timeout=60).topics[topic].partitions.values()
    replicas = [it.replicas for it in partitions]
    assert set().union(*replicas) == set(range(int(os.environ["BROKERS"]))), replicas
    assert all(len({racks[it] for it in each}) == int(copies) for each in replicas), racks


def balanced():
    """Brokers of one zone have about the same number of replicas."""
    admin = AdminClient(CLUSTER)
    brokers = admin.describe_cluster().result(60).nodes
    topics = admin.list_topics(timeout=60).topics.values()
    load = Counter(
        it for each in topics for part in each.partitions.values() for it in part.replicas
    )
    assert all(
        load[a.id] - load[b.id] <= 2 for a in brokers for b in brokers if a.rack == b.rack
    ), load


def answers(port, context=None):
    """Whether a Metadata request without a login gets a response."""
    connection = socket.create_connection((SERVICE, port), 30)
    if context:
        connection = context.wrap_socket(connection, server_hostname=SERVICE)
    try:
        connection.sendall(METADATA_REQUEST)
        return connection.recv(1) == b"\0"
    except (ssl.SSLError, ConnectionError):
        return False


def drill_anonymous():
    context = ssl.create_default_context(cafile="tls/ca.crt")
    assert not any(answers(port, context) for port in (9091, 9092, 9094, 9095))
    # Another workload's certificate is not that of a member.
    context.load_cert_chain("tls/combined.pem")
    assert not answers(9091, context)
    errors = []
    producer = Producer({**SECURE, "sasl.password": "wrong", "error_cb": errors.append})
    producer.produce("drill", "rejected")
    while not errors:
        producer.poll(1)
    assert errors[0].code() == KafkaError._AUTHENTICATION, errors


def drill_tls():
    for port in (9092, 9094, 9095):
        AdminClient({**SECURE, "bootstrap.servers": f"{SERVICE}:{port}"}).list_topics(timeout=60)
        assert not answers(port)


def restricted(user, password, allowed, denied):
    login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}
    producer = Producer({**SECURE, **login})
    assert not send(producer, allowed, ["0"])
    [error] = send(producer, denied, ["0"])
    assert error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, error


def drill_write():
    """The topic has one partition, so any pause of its leader shows."""
    while True:
        producer = Producer({**CLUSTER, "message.timeout.ms": 3000, "log_level": 0})
        try:
            while not (errors := send(producer, "drill", [value := uuid.uuid4().hex])):
                print("ack", value)
                time.sleep(0.2)
        except KafkaException as error:
            errors = [error]
        print(time.strftime("%X"), errors, file=sys.stderr)
        time.sleep(0.2)


def drill_read():
    read("first")
    print("\n".join(f"has {it}" for it in stored("drill", 1)))


def metric(subset, pattern):
    with urlopen(f"http://{subset}.{WORKLOAD}.kelson-task.internal:9404/metrics") as response:
        return re.search(pattern, response.read().decode(), re.MULTILINE)[1]


def drill_version():
    print(metric("broker", r'^kafka_version\{version="(.*?)"'))


def drill_locate(role):
    if role == "controller":
        print(metric("controller", r"^kafka_server_raft_metrics_current_leader (\d+)"))
    else:
        print(AdminClient(CLUSTER).list_topics(timeout=60).topics["drill"].partitions[0].leader)


def drill_outside(ingress):
    """Resolves every name to the ingress, which librdkafka's binding cannot do."""
    from kafka import KafkaProducer

    resolve = socket.getaddrinfo
    socket.getaddrinfo = lambda _, *rest: resolve(ingress, *rest)
    producer = KafkaProducer(
        bootstrap_servers=f"{SERVICE}:9199",
        security_protocol="SASL_SSL",
        ssl_cafile="tls/ca.crt",
        sasl_mechanism="PLAIN",
        sasl_plain_username="admin",
        sasl_plain_password=PASSWORD,
        api_version_auto_timeout_ms=30_000,
        acks="all",
    )
    for partition in range(PARTITIONS):
        producer.send("first", b"0", partition=partition).get(60)


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
