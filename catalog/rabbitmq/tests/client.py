"""A client of the package. The arguments are a check and its parameters."""

import base64
import json
import os
import signal
import socket
import ssl
import sys
import time
import urllib.error
import urllib.request
import uuid

import pika

NAMESPACE = ".".join(reversed(os.environ["KELSON_NAMESPACE"].split("/")))
HOST = f"{os.environ['NAME']}.{NAMESPACE}.kelson.internal"
PASSWORD = os.environ["PASSWORD"]
TLS = os.environ["TLS"] == "true"


def context():
    return ssl.create_default_context(cafile="tls/ca.crt")


def connect(address=HOST, user="admin", password=PASSWORD, tls=TLS):
    parameters = pika.ConnectionParameters(
        address,
        5671,
        credentials=pika.PlainCredentials(user, password),
        ssl_options=pika.SSLOptions(context(), HOST) if tls else None,
    )
    channel = pika.BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    return channel


def api(path, login=f"admin:{PASSWORD}"):
    url = f"{'https' if TLS else 'http'}://{HOST}:15671/api/{path}"
    request = urllib.request.Request(url, headers={"Authorization": b"Basic " + base64.b64encode(login.encode())})
    return json.load(urllib.request.urlopen(request, context=context(), timeout=60))


def publish(channel, key):
    channel.basic_publish("", "entries", key, pika.BasicProperties(delivery_mode=2), mandatory=True)


def stored():
    """Reads the queue without acknowledging, so the messages return to it."""
    channel = connect()
    channel.basic_qos(prefetch_count=65535)
    end = f"end-{uuid.uuid4()}"
    publish(channel, end)
    keys = []
    for method, _, body in channel.consume("entries"):
        if body.decode() == end:
            channel.basic_ack(method.delivery_tag)
            break
        keys.append(body.decode())
    channel.connection.close()
    return keys


def write(key):
    channel = connect()
    is_replicated = os.environ["REPLICAS"] != "1"
    channel.queue_declare("entries", durable=True, arguments={"x-delivery-limit": -1} if is_replicated else {})
    publish(channel, key)


def read(*keys):
    assert stored() == list(keys)


def drill_write():
    # A confirmation has no timeout, so an alarm ends the process that waits for it.
    while os.fork():
        os.wait()
        time.sleep(0.2)
    sys.tracebacklimit = 0
    signal.alarm(3)
    channel = connect()
    while True:
        signal.alarm(2)
        key = uuid.uuid4().hex
        publish(channel, key)
        print("ack", key, flush=True)
        time.sleep(0.2)


def drill_read():
    for key in stored():
        print("has", key)
    assert len(api("queues/%2F/entries")["members"]) == int(os.environ["REPLICAS"])


def drill_locate(role):
    queue = api("queues/%2F/entries")
    node = next(it for it in queue["members"] if (it == queue["leader"]) == (role == "leader"))
    print(node.removeprefix("rabbit@server-").split(".")[0])


def drill_version():
    print(api("overview")["rabbitmq_version"])


def fails(expected, action):
    try:
        action()
    except (pika.exceptions.AMQPError, urllib.error.HTTPError) as error:
        assert expected in repr(error), error
    else:
        sys.exit(f"expected {expected}")


def drill_anonymous():
    fails("ACCESS_REFUSED", lambda: connect(user="guest", password="guest"))
    fails("ACCESS_REFUSED", lambda: connect(password=""))
    fails("401", lambda: api("overview", "guest:guest"))


def drill_tls():
    connect(tls=True)
    with socket.create_connection((HOST, 5671), 30) as plaintext:
        plaintext.sendall(b"AMQP\0\0\x09\x01")
        assert plaintext.recv(1) in (b"", b"\x15")  # Closed, or a TLS alert.


def drill_outside(address):
    publish(connect(address), "outside")


globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
