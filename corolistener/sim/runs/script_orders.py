"""Turns the words of a story's command `order` into an operator's request."""

from collections.abc import Callable, Sequence
from dataclasses import fields
from typing import Any, get_args

from corolistener.core.protocol.requests import (
    BalanceRequest,
    FenceRequest,
    MaintenanceRequest,
    OperatorRequest,
    PolicyRequest,
    VmRequest,
)
from corolistener.ids import NodeId, VmName
from corolistener.settings.words import parse_milliseconds
from corolistener.sim.world import vocabulary
from corolistener.sim.world.options import parse_policy

DECLARED = {kind.verbs[0].name.removeprefix("vm-"): kind for kind in get_args(VmRequest) if kind.verbs}
OTHERS: dict[str, Callable[[str, Sequence[str]], OperatorRequest]] = {
    "policy": lambda vm, words: PolicyRequest(VmName(vm), parse_policy(words)),
    "maintenance": lambda node, words: MaintenanceRequest(
        parse_node(node), drain="drain" in words, overcommit="overcommit" in words, stay="stay" in words
    ),
    "readmit": lambda node, words: MaintenanceRequest(parse_node(node), on=False, stay="stay" in words),
    "balance": lambda most, words: BalanceRequest(int(most), "overcommit" in words),
    "fence": lambda node, words: FenceRequest(parse_node(node)),
}
WORDS_BY_TYPE: dict[object, str] = {NodeId: "NODE", int: "time="}
NEGATIONS = {"live": "cold"}
"""The word that clears a field. Its own name sets it."""


def parse_order(verb: str, subject: str, words: Sequence[str]) -> OperatorRequest:
    """Return the request. Raises ValueError for an unknown verb or word."""
    if verb in DECLARED:
        vocabulary.check_words(words, f"wait= {_vocabulary_of(DECLARED[verb])}")
        return _parse_declared_request(DECLARED[verb], VmName(subject), words)
    if verb not in OTHERS:
        raise ValueError(f"no request is named {verb!r}; there are: {', '.join([*DECLARED, *OTHERS])}")
    vocabulary.check_words(words, f"wait= {vocabulary.ORDERS.get(verb, '')}")
    return OTHERS[verb](subject, words)


def _vocabulary_of(kind: type) -> str:
    found = []
    for field in fields(kind):
        if field.type is bool:
            found += [field.name, NEGATIONS.get(field.name, "")]
        else:
            found.append(WORDS_BY_TYPE.get(field.type, ""))
    return " ".join(found)


def _parse_declared_request(kind: type, vm: VmName, words: Sequence[str]) -> OperatorRequest:
    values: dict[str, Any] = {}
    for field in fields(kind):
        for word in words:
            if field.type is bool and word in (field.name, NEGATIONS.get(field.name)):
                values[field.name] = word == field.name
            elif field.type is NodeId and word.removeprefix("n").isdigit():
                values[field.name] = parse_node(word)
            elif field.type is int and word.startswith("time="):
                values[field.name] = parse_milliseconds(word.removeprefix("time="))
    request: OperatorRequest = kind(vm, **values)
    return request


def parse_node(name: str) -> NodeId:
    if not name.removeprefix("n").isdigit():
        raise ValueError(f"{name!r} is no node: they are n1, n2 ...")
    return NodeId(int(name.removeprefix("n")))
