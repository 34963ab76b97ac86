"""Does what the suite says, with the SDK's bindings: ../treaty/README.md."""

import json
import sys
from collections.abc import Callable
from functools import reduce
from operator import add, getitem, mod, mul

from kelson import Json
from kelson._host import Host
from kelson._runner import Runner

OWN_GROUP = 9999
DESCRIPTION_BYTES = 128 << 10


def burn(count: int) -> None:
    for _ in range(count):
        pass


HELPERS: dict[str, Callable[..., Json]] = {
    "add": add,
    "mod": mod,
    "parse": json.loads,
    "size": len,
    "text": mul,
    "times": lambda count, item: [item] * count,
    "range": lambda count, first: list(range(first, first + count)),
    "join": lambda *parts: "".join(map(str, parts)),
    "pick": lambda whole, *steps: [whole[step] for step in steps],
    "at": lambda whole, *steps: reduce(getitem, steps, whole),
    "burn": burn,
}


def call(host: Host, name: str, a: list[Json]) -> Json:
    if name in HELPERS:
        return HELPERS[name](*a)
    if name == "limit":
        return dict(host.limits.all())[a[0]] + a[1]
    if name == "described":
        return len(ask(Runner(sys.modules["scheduler"].framework, host), "describe", "{}").encode())
    if name == "state.set":
        a[2] = a[2].encode()
    if name == "outcome.reply":
        a[2:] = [getattr(host, a[2])(a[3])]
    interface, function = name.replace("-", "_").split(".")
    got = getattr(getattr(host, interface), function)(*a)
    if hasattr(got, "__dict__"):
        return {field.replace("_", "-"): column for field, column in vars(got).items()}
    return got.decode() if isinstance(got, bytes) else got


def evaluate(host: Host, script: Json, number: int = 0) -> Json:
    if isinstance(script, list):
        return [evaluate(host, it, number) for it in script]
    if not isinstance(script, dict):
        return script
    [(name, a)] = script.items()
    if name == "round":
        return number
    if name == "each":
        return [evaluate(host, a[1], it) for it in range(evaluate(host, a[0], number))]
    return call(host, name, evaluate(host, a, number))


def go_on(host: Host, call: int, scripts: list[Json]) -> None:
    done = int(host.state.get("~") or 0)
    if done + 1 < len(scripts):
        host.state.set(OWN_GROUP, "~", b"%d" % (done + 1))
        evaluate(host, scripts[done], done)
        host.outcome.wake_at(0)
    else:
        host.state.delete(OWN_GROUP, "~")
        answer = json.dumps(evaluate(host, scripts[done], done))
        host.outcome.reply(OWN_GROUP + 1, call, host.ok(answer))


def turn(runner: Runner, now: int, seed: int, turn_no: int) -> None:
    host = runner._host
    if host.tables.config() != '{"greeting":"suite"}':
        return turn_of_the_sdk(runner, now, seed, turn_no)
    calls = host.tables.calls(0)
    for call, verb in zip(calls.call, calls.verb):
        if verb == "do":
            go_on(host, call, json.loads(host.tables.call_arguments(call)))
        elif verb == "always":
            evaluate(host, json.loads(host.tables.call_arguments(call)))


def ask(runner: Runner, question: str, arguments: str) -> str:
    answer = ask_of_the_sdk(runner, question, arguments)
    if question != "describe":
        return answer
    return answer.encode().ljust(DESCRIPTION_BYTES).decode()


ask_of_the_sdk, turn_of_the_sdk = Runner.ask, Runner.turn
setattr(Runner, "ask", ask)
setattr(Runner, "turn", turn)
