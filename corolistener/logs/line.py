"""The format of a log line, for writers and readers of the log. Avoids heavy imports, so that CLI commands start quickly."""

import json
import re

NODES = frozenset(("node", "nodes", "members", "former", "belongs", "was", "by", "lost"))
"""The log fields that contain node ids. The field `to` contains a node id only in entries about VMs and requests."""

_PLAIN = re.compile(r"[!#-<>-\[\]-~]+")


def format_code_and_fields(code: str, fields: tuple[tuple[str, str], ...]) -> str:
    """Return `code key=value …`, always one line. A value that is not one plain ASCII word is quoted as in JSON."""
    words = [code]
    for name, value in fields:
        if value != "":
            words.append(f"{name}={value if _PLAIN.fullmatch(value) else _quote_value(value)}")
    return " ".join(words)


def _quote_value(value: str) -> str:
    """Quote a value as in JSON. Letters of all languages stay readable. Everything that could forge or hide text is escaped:
    control characters, line breaks, changes of the writing direction, and bytes that are not UTF-8."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(each if each.isprintable() else json.dumps(each)[1:-1] for each in text)


def node_id_fields(code: str) -> frozenset[str]:
    """Return the names of the log fields whose values are comma-separated node ids."""
    return NODES | {"to"} if code.startswith("vm-") or code == "request" else NODES


def mentioned_nodes(code: str, fields: tuple[tuple[str, str], ...]) -> tuple[str, ...]:
    """Return the ids of the nodes that a log line mentions."""
    of_nodes = node_id_fields(code)
    ids = (node for name, value in fields if name in of_nodes for node in value.split(","))
    return tuple(dict.fromkeys(node for node in ids if node.isdigit()))
