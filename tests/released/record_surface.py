"""Writes what the importable corolistener offers to programs into `surface.txt`, one fact a line.

    PYTHONPATH=TREE python record_surface.py DIRECTORY

The next release must have every line, except those with the word `needs`:
these name required arguments, so it must not add any. record_control.py records real JSON.
"""

import argparse
import ast
import dataclasses
import enum
import importlib
import inspect
import json
import pkgutil
import re
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, get_args, get_type_hints

import corolistener

PACKAGE = Path(corolistener.__file__).parent
LIBRARIES = ("client", "corosync", "coroconf", "errors")
PLAIN = (bool, int, float, str, bytes, type(None))


def module(name: str) -> Any:
    """Import a module of the package."""
    return importlib.import_module(f"corolistener.{name}")


def nodes(*rooms: str) -> Iterator[ast.AST]:
    """Yield all syntax nodes of these packages."""
    for room in rooms:
        for path in sorted((PACKAGE / room).rglob("*.py")):
            yield from ast.walk(ast.parse(path.read_text(encoding="utf-8")))


def texts(node: ast.AST) -> list[str]:
    """Return the string literals in a syntax node."""
    return [each.value for each in ast.walk(node) if isinstance(each, ast.Constant) and isinstance(each.value, str)]


# The command line


def commands() -> Iterator[str]:
    """Yield verbs, flags, choices and exit codes."""
    verbs = module("cli.verbs")
    yield from _parser("command", verbs.parser())
    for verb in verbs.VERBS:
        parser = verbs.Parser(verb)
        verbs.module_of(verb).add_arguments(parser)
        verbs.watch.add_option(parser, verb)
        yield from _parser(f"command {verb}", parser)
    for each in pkgutil.walk_packages([str(PACKAGE / "cli")], "corolistener.cli."):
        names = vars(importlib.import_module(each.name))
        yield from (f"exit {name} = {code}" for name, code in names.items() if name.startswith("EX_"))


def _parser(name: str, parser: argparse.ArgumentParser) -> Iterator[str]:
    yield f"{name}:"
    place = 0
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for word, below in action.choices.items():
                yield from _parser(f"{name} {word}", below)
            continue
        place += not action.option_strings
        for flag in action.option_strings or [f"word{place}"]:
            if flag not in ("-h", "--help", "--config") or name == "command":
                yield f"{name}: {flag}" + (" VALUE" if action.nargs != 0 else "")
            yield from (f"{name}: {flag} {choice}" for choice in action.choices or ())
            if action.required and action.nargs not in ("*", argparse.REMAINDER):
                yield f"{name}: needs {flag}"
            if action.option_strings and type(action.default) in (int, float):
                yield f"{name}: {flag} default {action.default:g}"


# Settings, hooks and the control protocol


def settings() -> Iterator[str]:
    """Yield the keys of corolistener.toml with their defaults and choices."""
    known = module("settings.schema")
    for table, keys in known.LATER.items():
        yield from (f"setting {table}.{key}" for key in keys)
    for table, kind in {**known.TABLES, **known.ELEMENTS}.items():
        hints = get_type_hints(kind)
        for each in dataclasses.fields(kind):
            name = f"setting {table}.{each.name}"
            yield name
            yield from (f"{name} accepts {word}" for word in _choices(hints[each.name]))
            if each.default is dataclasses.MISSING and each.default_factory is dataclasses.MISSING:
                yield f"setting {table}: needs {each.name}"
            elif each.default not in (None, dataclasses.MISSING) and "vmmgr_hooks" not in str(each.default):
                yield f"{name} default {json.dumps(each.default, default=lambda one: getattr(one, 'value', str(one)))}"


def _choices(hint: Any) -> list[str]:
    if isinstance(hint, enum.EnumType):
        return [each.value for each in hint.__members__.values()]  # type: ignore[var-annotated]
    return [hint] if isinstance(hint, str) else [word for each in get_args(hint) for word in _choices(each)]


def hooks() -> Iterator[str]:
    """Yield the shipped hooks, and the variables that their contracts name."""
    top = PACKAGE.parent / "vmmgr_hooks"
    for path in sorted(each for each in top.rglob("*") if each.is_file() and "__pycache__" not in each.parts):
        yield f"hook {path.relative_to(top)}"
        for name in re.findall(r"COROLISTENER_[A-Z_]*[A-Z]", path.read_text(encoding="utf-8")):
            yield f"hook {path.relative_to(top)} {name}"


def control() -> Iterator[str]:
    """Yield the verbs of the sockets, the progress codes, and the codes that answers can contain."""
    frames = module("wire.control.frames")
    sockets = {name: verb.socket for name, verb in _json_page()["VERBS"].items()}
    yield from (f"control verb {verb} on {socket}" for verb, socket in sockets.items())
    yield from (f"control progress {code} {name}" for code, names in frames.PROGRESS.items() for name in ("code", *names))
    for node in nodes("core", "daemon", "wire", "cli", "client"):
        match node:
            case ast.Call(func=ast.Name(id="RequestRefused" | "Refusal"), args=[ast.Constant(value=str(code)), *_]):
                yield f"control refusal {code}"
            case _:
                pass
    for name in ("MODE", "PHASE", "WHY", "REWRITING", "STATE", "PROOF", "OWED", "CLOSED", "CHOICE"):
        yield from (f"control code {name.lower()} {code}" for code in getattr(module("text.render"), name))


def outputs() -> Iterator[str]:
    """Yield the documented JSON keys."""
    page = _json_page()
    found = [(name, page["entries"](kind)) for name, kind in page["OBJECTS"].items()]
    found += [(name, page["described"](kind)[1]) for name, (kind, _) in page["OUTPUTS"].items()]
    for name, verb in page["VERBS"].items():
        found += [(f"answer {name}", page["entries"](kind)) for kind in page["answers"](verb)]
    for name, keys in found:
        for path, key in keys.items():
            yield from (f"json {name}: {path} {key.type}", *(f"json {name}: {path} = {code}" for code in key.codes))


def _json_page() -> dict[str, Any]:
    return runpy.run_path(str(Path(__file__).parents[2] / "scripts/lib/generators/json_page.py"))


# The log


def log() -> Iterator[str]:
    """Yield the log codes that `events --code` or a reader of the log can use, and their fields."""
    for code, entry in module("logs.catalogue").CATALOGUE.items():
        yield from (f"log {code}", *(f"log {code} {each}=" for each in entry.fields))


# The language of `simulate`


def stories() -> Iterator[str]:
    """Yield the commands of stories, the words of `order`, faults and conditions."""
    teller, faults = module("sim.runs.script").Teller, module("sim.faults.registry")
    yield from (f"story command {name[3:].replace('_', '-')}" for name in dir(teller) if name.startswith("do_"))
    orders = module("sim.runs.script_orders")
    yield from (f"story order {name}" for name in (*orders.DECLARED, *orders.OTHERS))
    yield from (f"story edit {name}" for name in module("sim.runs.script").EDITS)
    yield from (f"story fault {name}" for name in faults.ALL_FAULTS)
    yield from (f"story condition {name}" for name in faults.ALL_CONDITIONS)


# The libraries


def libraries() -> Iterator[str]:
    """Yield the public names of the libraries, with arguments, attributes and the values of constants."""
    for name in LIBRARIES:
        top = module(name)
        below = [each.name for each in pkgutil.iter_modules(getattr(top, "__path__", []))]
        for each in (top, *(module(f"{name}.{one}") for one in below if not one.startswith("_"))):
            for own, value in vars(each).items():
                if not own.startswith("_") and own != "TYPE_CHECKING" and _offers(each, own):
                    yield from _value(f"python {each.__name__.removeprefix('corolistener.')}.{own}", value)


def _offers(found: ModuleType, name: str) -> bool:
    """Return whether the module defines the name, or imports it for its users: in `__all__`, or with `import x as x`."""
    if name in getattr(found, "__all__", ()):
        return True
    source = inspect.getsource(found)
    return bool(
        re.search(rf"^((async )?def |class ){name}\b|^(\w+, )*{name}(, \w+)*(: .*)? = |\b{name} as {name}\b", source, re.M)
    )


def _value(name: str, value: Any) -> Iterator[str]:
    yield name
    if isinstance(value, enum.Enum):
        yield f"{name} = {value.value!r}"
    elif isinstance(value, PLAIN) and " " not in str(value):  # texts for people may change
        yield f"{name} = {value!r}"
    elif isinstance(value, type) and value.__module__.startswith("corolistener"):
        yield from _class(name, value)
    elif inspect.isfunction(value) or inspect.ismethod(value):
        yield from _arguments(name, value)


def _class(name: str, kind: type) -> Iterator[str]:
    own = [each for each in kind.__mro__ if each.__module__.startswith("corolistener")]
    yield from (
        f"{name} is {each.__name__}"
        for each in kind.__mro__[1:]
        if each not in (object, BaseException) and not each.__name__.startswith("_")
    )
    if not issubclass(kind, enum.Enum) and any({"__init__", "__new__"} & vars(each).keys() for each in own):
        yield from _arguments(name, kind)
    for each in own:
        source = inspect.getsource(each)
        stored = [
            one for one in ast.walk(ast.parse(source)) if isinstance(one, ast.Attribute) and isinstance(one.ctx, ast.Store)
        ]
        attributes = {one.attr for one in stored if ast.unparse(one.value) == "self"} | set(inspect.get_annotations(each))
        yield from (f"{name}.{one}" for one in attributes if not one.startswith("_"))
        for one in vars(each):
            if one in ("__enter__", "__iter__", "__len__", "__getitem__", "__contains__", "__aenter__"):
                yield f"{name}.{one}"
            elif not one.startswith("_"):
                yield from _value(f"{name}.{one}", getattr(kind, one))


def _arguments(name: str, function: Any) -> Iterator[str]:
    given = [each for each in inspect.signature(function).parameters.values() if each.name != "self"]
    for place, each in enumerate(given, 1):
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"{name}({'*' if each.kind is each.VAR_POSITIONAL else '**'})"
            continue
        if each.kind is not each.KEYWORD_ONLY:
            yield f"{name}({place}: {each.name})"
        else:
            yield f"{name}({each.name}=)"
        if each.default is each.empty:
            yield f"{name}: needs {each.name}"
        elif isinstance(each.default, PLAIN):
            yield f"{name}({each.name}={each.default!r})"


def surface() -> list[str]:
    """Return all lines, sorted."""
    return sorted({line for part in (commands, settings, hooks, control, outputs, log, stories, libraries) for line in part()})


if __name__ == "__main__":
    Path(sys.argv[1], "surface.txt").write_text("".join(f"{line}\n" for line in surface()), encoding="utf-8")
