"""Describes the log entry of an operator's request."""

from string import Formatter
from typing import get_args

from corolistener.core.protocol.requests import VmRequest

WISHES = {
    **{verb.name: verb.summary for kind in get_args(VmRequest) for verb in kind.verbs},
    "arm": "arm the cluster",
    "balance": "balance the VMs",
    "config-push": "replace corosync.conf",
    "config-revert": "revert corosync.conf",
    "database-promote": "promote the database",
    "disarm": "disarm the cluster",
    "drill-clear": "clear the drill",
    "expected": "change the expected votes",
    "fence": "fence {node}",
    "fence-confirm": "count {node} as switched off",
    "join-token": "let a host join",
    "kill": "end corosync on {node}",
    "leave": "take this host out of the cluster",
    "maintenance": "put {node} into maintenance",
    "maintenance drain": "drain {node}",
    "maintenance off": "end the maintenance of {node}",
    "mirror": "{action} the mirror {name}",
    "node-add": "add a host",
    "node-edit": "edit a host",
    "node-remove": "remove a host",
    "open-ledger": "force the ledger open",
    "panic": "stop all decisions about VMs",
    "recover": "end the panic",
    "recover-without": "go on without the lost hosts",
    "reload": "reload corosync.conf",
    "service-clear": "clear the failures of the service",
    "service-pause": "pause the repairs of the service",
    "service-pause off": "resume the repairs of the service",
    "settings-change": "change the settings",
    "vm-dismiss": "accept that {vm} stays down",
    "vm-move cold": "relocate {vm}",
    "vm-set": "change the rules of {vm}",
    "votes": "change the votes",
}
"""What a request asks for, by verb, or by verb and variant. The other verbs are steps of programs."""


def is_by_person(fields: dict[str, str]) -> bool:
    """Return whether a request is a person's wish for a change, and neither a preview nor a step of a program."""
    verb = fields.get("verb")
    is_preview = fields.get("dry_run") == "True" or (verb == "recover-without" and fields.get("confirmed") != "True")
    return verb in WISHES and not is_preview and fields.get("action") != "filled"


def describe_request(fields: dict[str, str], here: str) -> str:
    """Return who has asked for what. `fields` has the names of nodes. `here` is the node that got the request."""
    uid = fields.get("uid", "0")
    who = f"{fields.get('user') or ('root' if uid == '0' else f'uid {uid}')} at {here}"
    verb = fields.get("verb", "")
    if not is_by_person(fields):
        return f"{who} sent the request {verb}"
    wish = WISHES.get(f"{verb} {_variant(fields)}") or WISHES[verb]
    if any(key not in fields for _, key, _, _ in Formatter().parse(wish) if key):  # 0.8.0 has logged only the verb
        return f"{who} sent the request {verb}"
    target = ""
    if "to" in fields:
        target = f" to {fields['to']}"
    elif verb == "vm-start" and "node" in fields:
        target = f" on {fields['node']}"
    force = ", by force" if fields.get("force") == "True" else ""
    return f"{who} asked to {wish.format_map(fields)}{target}{force}"


def _variant(fields: dict[str, str]) -> str:
    if fields.get("on") == "False":
        return "off"
    if fields.get("drain") == "True":
        return "drain"
    return "cold" if fields.get("live") == "False" else ""
