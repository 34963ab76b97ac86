"""What a specification says of its tasks, as far as it matters to whoever starts them."""

from typing import NamedTuple

from ._codec import Json


class Template(NamedTuple):
    """What a scheduler needs to know of a task template."""

    is_packed: bool
    """Whether its tasks go to as few agents as possible, and are not spread."""
    has_volumes: bool
    """Whether its slots have volumes: a slot has one task at a time then, always on one agent."""
    has_fixed_port: bool
    """Whether it asks for a port by its number: an agent has one such task at a time."""
    shape: str
    """What one task asks for, in messages: `0.5 cpus and 256Mi`."""


def read_template(spec: Json) -> Template:
    """Reads the template that a normalised specification is."""
    resources, placement = spec.get("resources", {}), spec.get("placement", {})
    ports = sorted(port["port"] for port in spec.get("ports", ()) if "port" in port)
    has_volumes = bool(spec.get("volumes"))
    shape = f"{resources.get('cpus', '?')} cpus and {resources.get('memory', '?')}"
    for name, amount in resources.items():
        if name not in ("cpus", "memory", "disk") and isinstance(amount, str):
            shape += f", {amount} {name}"
    if ports:
        shape += f" with port{'s' if len(ports) > 1 else ''} {', '.join(map(str, ports))}"
    if placement.get("constraints"):
        shape += " where its constraints hold"
    if has_volumes:
        shape += " with its volumes"
    return Template(placement.get("strategy") == "pack", has_volumes, bool(ports), shape)
