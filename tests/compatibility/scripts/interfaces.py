"""Lists the names in the command line, in JSON Schemas and in WIT, leaving out all prose."""

import re
from pathlib import Path
from typing import Any

from sandbox import Sandbox
from sdk_names import code, squeeze

# Accepted, but absent from shell completions.
UNLISTED = (
    "events --follow",
    "events -f",
    "status -o text",
    "validate -o sarif",
    "validate -o github",
    "plan -o markdown",
)


def commands(box: Sandbox) -> dict[str, Any]:
    """Maps each command to its subcommands, flags, flag values and environment variables."""
    found: dict[str, dict[str, bool]] = {}
    script = box.ok("completions bash")
    children = re.findall(r'(\w+),([\w-]+)\)\s+cmd="(\w+)"', script)
    paths = {"kelson": ""}
    for parent, word, name in sorted(children, key=lambda it: (len(it[2]), it[1])):
        if parent in paths and word != "help" and name.endswith(word.split("-")[-1]):
            paths[name] = f"{paths[parent]} {word}"
    sections = re.findall(r'(?s)(\w+)\)\s+opts="(.*?)"(.*?)esac', script)
    for name, options, cases in sections:
        if name not in paths:
            continue
        words = [it for it in options.split() if it[0] not in "<[" and it != "help"]
        for flag, values in re.findall(r'(--[\w-]+)\)\s+COMPREPLY=\(\$\(compgen -W "(.*?)"', cases):
            words += [f"{flag}={value}" for value in values.split()]
        words += re.findall(r"\[env:\s+(\w+)", box.ok(f"{paths[name]} --help"))
        found[f"kelson{paths[name]}"] = dict.fromkeys(words, True)
    found["unlisted"] = {it: box.run(f"{it} --help").returncode == 0 for it in UNLISTED}
    return found


def schema_fields(schema: Any, path: str = "") -> dict[str, Any]:
    """Maps each field of a JSON Schema to what it accepts. A schema that accepts more adds keys."""
    if not isinstance(schema, dict):
        return {}
    types = schema.get("type", [])
    values = schema.get("enum", []) + ([schema["const"]] if "const" in schema else [])
    facts: dict[str, Any] = dict.fromkeys([types] if isinstance(types, str) else types, True)
    facts |= {f"={value}": True for value in values}
    facts |= {key: schema[key] for key in ("default", "format") if key in schema}
    if schema.get("$ref", "").startswith("#/components/"):
        facts[schema["$ref"].rpartition("/")[2]] = True
    found = {path: facts}
    parts = [(path, it) for key in ("oneOf", "anyOf", "allOf") for it in schema.get(key, [])]
    parts += [(f"{path}[]", schema.get("items")), (f"{path}.*", schema.get("additionalProperties"))]
    parts += [(f"{path}#{name}", it) for name, it in schema.get("$defs", {}).items()]
    for name, field in schema.get("properties", {}).items():
        parts.append((f"{path}.{name}", field))
        if field is not False and name not in schema.get("required", []):
            found[f"{path}.{name}"] = {"optional": True}
    for place, part in parts:
        for name, more in schema_fields(part, place).items():
            found.setdefault(name, {}).update(more)
    return found


def openapi_items(document: Any) -> dict[str, Any]:
    """Lists the operations and named schemas that a generated client depends on."""
    found = {name: schema_fields(it) for name, it in document["components"]["schemas"].items()}
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            facts = found[f"{method} {path}"] = {"id": operation["operationId"]}
            for it in operation["parameters"]:
                facts[f"?{it['name']}"] = it["schema"]["type"]
            facts["required"] = [it["name"] for it in operation["parameters"] if it["required"]]
            bodies = operation["responses"] | {"request": operation.get("requestBody", {})}
            for name, body in bodies.items():
                for media_type, it in body.get("content", {}).items():
                    facts |= schema_fields(it.get("schema", {}), f"{name} {media_type}")
    return found


def wit_items(directory: Path) -> dict[str, list[str]]:
    """Groups WIT items by interface and `@since` version. Only a new version adds a group."""
    found: dict[str, list[str]] = {}
    since = r"(?:@since\(version = ([\d.]+)\)\s*)?"
    for file in directory.glob("*.wit"):
        text = code(file)
        found["package"] = re.findall(r"package (\S+@\d+\.\d+)", text)
        for outer, name, body in re.findall(rf"(?ms){since}^(\w+ [\w-]+) \{{(.*?)^\}}", text):
            for inner, item in re.findall(rf"{since}([%\w][^;{{]*(?:\{{[^}}]*\}};?|;))", body):
                found.setdefault(f"{name} since {inner or outer}", []).append(squeeze(item))
    return {name: sorted(items) for name, items in found.items()}
