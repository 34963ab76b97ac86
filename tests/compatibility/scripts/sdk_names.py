"""Lists the public declarations of each SDK, without needing the languages' toolchains.

All but Python are read by indentation, so the sources must be formatted. File names are not part
of a declaration unless they are part of its import path.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path


def code(file: Path) -> str:
    """Returns a file without its comments."""
    token = r'("(?:\\.|[^"\\\n])*")|//[^\n]*|/\*.*?\*/'
    return re.sub(token, lambda it: it[1] or "", file.read_text(), flags=re.DOTALL)


def squeeze(text: str) -> str:
    """Removes the differences that line wrapping makes."""
    return re.sub(r",? \)", ")", " ".join(text.split()).replace("( ", "(")).rstrip(",; ")


def outline(file: Path, indent: str) -> Iterator[tuple[str, str]]:
    """Yields ("", item) for top-level items and (item, member) for their members, without bodies."""
    parent, lines = "", iter(code(file).splitlines())
    for line in lines:
        if not re.match(rf"({indent})?\*?\w", line) or line.strip() == "where":
            continue
        text = line
        while text.count("(") > text.count(")") and not re.match(r"(const|var) \($", text):
            text += " " + next(lines, ")")
        text = re.sub(r" \{$", "", squeeze(text))
        if line.startswith(indent):
            yield parent, text
        else:
            parent = text
            yield "", text


def rust(sdk: Path) -> Iterator[str]:
    source = sdk / "rust/src"
    index = code(source / "lib.rs")
    modules = re.findall(r"^pub mod (\w+)", index, re.MULTILINE)
    uses = " ".join(re.findall(r"^pub use ([^;]*;)", index, re.MULTILINE))
    exported = set(re.findall(r"\b([A-Za-z]\w*)\s*[,;}]", uses))
    yield from (f"use {name}" for name in exported | set(modules))
    for file in source.rglob("*.rs"):
        macros = re.findall(r"#\[macro_export\]\s*macro_rules! (\w+)", code(file))
        yield from (f"macro {name}" for name in macros)
        is_public = file.relative_to(source).parts[0].removesuffix(".rs") in modules
        for parent, text in outline(file, "    "):
            pattern = r"(?:pub (?:const )?(?:fn|struct|enum|trait|type|const)|impl(?:<.*?>)?) (\w+)"
            owner = re.match(pattern, parent or text)
            if not owner or not (is_public or owner[1] in exported):
                continue
            if text.startswith("pub ") or parent.startswith(("pub enum", "pub trait")):
                signature = re.sub(r"(?<=[( ])mut (?=\w+[:,)])| \{\}$", "", text)
                if re.match(r"(pub )?const \w+:", text):
                    signature = text.split(" =")[0]
                yield f"{owner[1]}: {signature}" if parent else signature


def go(sdk: Path) -> Iterator[str]:
    for file in [*sdk.glob("go/*.go"), *sdk.glob("go/kelsontest/*.go")]:
        if file.stem.endswith("_test"):
            continue
        package = file.parent.name
        for parent, text in outline(file, "\t"):
            if not parent and re.match(
                r"(func( \((\w+ )?\*?[A-Z][^)]*\))?|type|const|var) [A-Z]", text
            ):
                anonymous = re.sub(r"^func \(\w+ ", "func (", text)
                yield f"{package}: " + re.split(r" ?\{ | = ", anonymous)[0]
            elif re.match(r"type [A-Z]|(const|var) \(", parent) and text[0].isupper():
                yield f"{package}: {parent.removesuffix(' (')}: {text.split(' = ')[0]}"


def javascript(sdk: Path) -> Iterator[str]:
    source = sdk / "js/src"
    index = code(source / "index.js")
    lists = re.findall(r"export (?:\{|\* as)(.*?)\}? from", index, re.DOTALL)
    exported = set(re.findall(r"\w+", " ".join(lists)))
    yield from (f"export {name}" for name in exported)
    whole = ["testing", *re.findall(r'export \*.*"\./(\w+)\.js"', index)]
    hidden = "constructor|static #|static$"
    for file in source.rglob("*.[jt]s"):
        for parent, text in outline(file, "  "):
            owner = re.match(r"export (?:async )?(\w+) (\w+)", parent or text)
            if not owner or not (owner[2] in exported or file.name.split(".")[0] in whole):
                continue
            signature = re.sub(r"^([^(<]*) =.*", r"\1", text)
            if not parent:
                yield signature
            elif owner[1] in ("class", "interface") and not re.match(hidden, text):
                yield f"{owner[2]}: {signature}"
        for name, body in re.findall(r"(?ms)^export class (\w+)(.*?)^\}", code(file)):
            if name in exported:
                yield from (f"{name}: {it}" for it in re.findall(r"this\.(\w+) = ", body))


def c(sdk: Path) -> Iterator[str]:
    text = code(sdk / "c/include/kelson.h").replace("\\\n", " ")
    yield from re.findall(r"#define \w+(?:\(.*?\))?", text)
    text = re.sub(r"(?m)^#.*", "", text)
    inline = r"(?<!typedef )enum \{([^{}]*)\}"
    yield from filter(None, map(squeeze, ",".join(re.findall(inline, text)).split(",")))
    text = re.sub(inline, "enum", text)
    compound = r"(?:typedef )?(struct|enum) ?(\w*) ?\{([^{}]*)\} ?(\w*);"
    for keyword, tag, body, name in re.findall(compound, text):
        members = map(squeeze, body.split(";" if keyword == "struct" else ","))
        yield from (f"{name or tag}: {member}" for member in members if member)
    yield from filter(None, map(squeeze, re.sub(compound, "", text).split(";")))


def java(sdk: Path) -> Iterator[str]:
    for file in sdk.glob("java/src/**/*.java"):
        text = re.sub(r"""'(?:\\.|[^'])'|"(?:\\.|[^"\\])*\"""", "", code(file))
        # The kind and name of each open block; None unless it is a public type.
        scopes: list[re.Match[str] | None] = []
        for raw, end in re.findall(r"([^{};]*)([{};])", re.sub(r"@\w+(\(.*?\))?", "", text)):
            head, types = squeeze(raw.split("=")[0]), [it for it in scopes if it]
            kind, owner = types[-1][1] if types else "", ".".join(it[2] for it in types)
            is_public = head.startswith(("public ", "protected ")) or kind == "interface"
            if head and all(scopes) and is_public:
                yield f"{owner}: {head}"
            elif all(scopes) and kind == "enum":
                yield from (f"{owner}: {it}" for it in re.findall(r"\b[A-Z][A-Z_]+\b", head))
            if end == "{":
                declared = re.search(r"\b(class|interface|enum|record) (\w+)", head)
                scopes.append(declared if is_public else None)
            elif end == "}":
                scopes.pop()


def python_members(prefix: str, body: list[ast.stmt]) -> Iterator[str]:
    for node in body:
        if isinstance(node, ast.ClassDef):
            yield prefix + node.name
            yield from python_members(f"{prefix}{node.name}.", node.body)
            stored = re.findall(r"self\.(\w+)(?::[^=\n]+)? = ", ast.unparse(node))
            yield from (f"{prefix}{node.name}.{name}" for name in stored)
        elif isinstance(node, ast.FunctionDef):
            # One entry for each argument, so that optional ones can be added.
            name = prefix + node.name
            yield name
            positional = enumerate(node.args.posonlyargs + node.args.args)
            yield from (f"{name}({at}: {it.arg})" for at, it in positional if it.arg != "self")
            yield from (f"{name}({it.arg}=)" for it in node.args.kwonlyargs)
        elif isinstance(node, ast.AnnAssign):
            yield prefix + ast.unparse(node.target)
        elif isinstance(node, ast.Assign):
            yield from (prefix + ast.unparse(target) for target in node.targets)


def python(sdk: Path) -> Iterator[str]:
    package = sdk / "python/kelson"
    exported = re.findall(r'"(\w+)"', (package / "__init__.py").read_text().split("__all__")[1])
    yield from (f"import {name}" for name in exported)
    for file in package.rglob("*.py"):
        prefix = "" if file.stem.startswith("_") else f"{file.stem}."
        for name in python_members(prefix, ast.parse(file.read_text()).body):
            is_private = re.search(r"\._(?!_init__)", name)
            if not is_private and (prefix or re.split(r"\W", name)[0] in exported):
                yield name


def declarations(sdk: Path) -> dict[str, dict[str, bool]]:
    readers = (rust, go, javascript, c, java, python)
    return {read.__name__: dict.fromkeys(read(sdk), True) for read in readers}
