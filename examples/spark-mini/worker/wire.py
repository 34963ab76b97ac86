"""How tasks talk: with their scheduler over a socket, and with each other over ports."""

import io
import json
import marshal
import os
import pickle
import socket
import socketserver
import sys
import threading
import time
import types

PATIENCE = 30  # Seconds of silence after which a peer is missing.


class Scheduler:
    """The conversation with the scheduler. Messages are numbered, so each counts once."""

    def __init__(self):
        self.said = self.heard = 0

    def ask(self, body=None):
        """Says something, and waits for the next message. Outlasts a restart of the agent."""
        line = {"ack": self.heard}
        if body is not None:
            self.said += 1
            line.update(seq=self.said, body=body)
        while True:
            try:
                with socket.socket(socket.AF_UNIX) as agent, agent.makefile("rb") as answers:
                    agent.connect(os.environ["KELSON_SOCKET"])
                    agent.sendall(json.dumps(line).encode() + b"\n")
                    for answer in map(json.loads, answers):
                        if "error" in answer:
                            raise RuntimeError(answer["error"])
                        if answer.get("seq", 0) > self.heard:
                            self.heard = answer["seq"]
                            return answer["body"]
            except (OSError, json.JSONDecodeError):
                pass
            time.sleep(0.2)


class Missing(Exception):
    """A peer did not hand over what it has. The argument is its task."""


def serve(find):
    """Answers peers from now on, with the bytes that `find` gives for their key."""
    own = int(os.environ["KELSON_TASK_ID"].removeprefix("tsk_"))

    class Answer(socketserver.StreamRequestHandler):
        timeout = PATIENCE

        def handle(self):
            task, key = json.loads(self.rfile.readline(1000))
            if task == own:  # Else the port was another task's before.
                data = find(*key)
                self.wfile.write(len(data).to_bytes(8, "big") + data)

    class Server(socketserver.ThreadingTCPServer):
        address_family = socket.AF_INET6 if ":" in os.environ["HOST"] else socket.AF_INET
        allow_reuse_address = daemon_threads = True
        request_queue_size = 128

    server = Server((os.environ["HOST"], int(os.environ["PORT"])), Answer)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def fetch(peer, *key):
    """What a peer has under a key."""
    address, port, task = peer
    try:
        with socket.create_connection((address, port), PATIENCE) as connection:
            connection.sendall(json.dumps([task, key]).encode() + b"\n")
            with connection.makefile("rb") as answer:
                length, data = answer.read(8), answer.read()
    except OSError as error:
        raise Missing(task) from error
    if length != len(data).to_bytes(8, "big"):
        raise Missing(task)
    return pickle.loads(data)


def pack(value):
    """Pickles a value, with lambdas and inner functions and what they have captured."""
    packed = io.BytesIO()
    _Pickler(packed).dump(value)
    return packed.getvalue()


class _Pickler(pickle.Pickler):
    def reducer_override(self, it):
        # What has a name in a module goes by that name: all tasks run the same program.
        if not isinstance(it, types.FunctionType) or "<" not in it.__qualname__:
            return NotImplemented
        captured = [cell.cell_contents for cell in it.__closure__ or ()]
        state = captured, it.__defaults__, it.__kwdefaults__
        # In two steps, since a function may have captured itself.
        return _function, (marshal.dumps(it.__code__), it.__module__), state, None, None, _fill


def _function(code, module):
    code = marshal.loads(code)
    cells = tuple(types.CellType() for _ in code.co_freevars)
    return types.FunctionType(code, vars(sys.modules[module]), closure=cells)


def _fill(function, state):
    captured, function.__defaults__, function.__kwdefaults__ = state
    for cell, value in zip(function.__closure__ or (), captured):
        cell.cell_contents = value
