"""`config keygen --rotate`: gives all nodes a new shared key and new certificates while they run
(effects/keys/rotation)."""

import argparse
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from corolistener.cli.common import session
from corolistener.cli.common.parser import complain
from corolistener.cli.setup import edits, steps
from corolistener.core.protocol import commands
from corolistener.coroconf import rekey
from corolistener.coroconf.facts import NodeFacts, read_facts
from corolistener.coroconf.tree import Document, parse
from corolistener.effects.keys import keys
from corolistener.effects.keys.rotation import AGAIN, KEYFILE, corosync_key_path
from corolistener.effects.peer.pull import Pull, query_other_nodes
from corolistener.effects.peer.pull_server import ADMIT_S
from corolistener.errors import RequestRefused
from corolistener.text import hold_text, vm_text
from corolistener.wire.pull import Rotation, Step

MARGIN_S = 2.0
"""Extra seconds to wait after the period in which a change can be rolled back.

A rollback that starts at the end of that period needs this time to rewrite corosync.conf.
"""


def run(args: argparse.Namespace) -> int:
    """Rotate the shared key, or resume an interrupted rotation. Return the exit status.

    Raises RequestRefused, ConfigError, ClientError.
    """
    found = steps.load_settings(args)
    document = steps.read_corosync_conf(args)
    paths = steps.key_paths(found)
    new = keys.make_replacement_keys(paths)
    _require_default_keyfile(document)
    _require_all_members(args)
    wanted = Pull(Path(found.cluster.corosync_conf), paths, found.cluster.pull_port, timeout_s=ADMIT_S)
    # The node with the lowest id stores the new key first, and deletes its rotation state last. This node can therefore
    # reject a concurrent rotation, and can always resume an interrupted rotation.
    nodes = sorted(read_facts(document).nodes, key=lambda node: node.nodeid)

    def run_step_on_nodes(step: Step, order: Sequence[NodeFacts], done: str) -> None:
        for node in order:
            _request_rotation_step(node, replace(wanted, rotation=Rotation(step, new)))
        print(done, flush=True)

    run_step_on_nodes(
        Step.CHECK, nodes, "continuing the last rotation" if keys.is_rotating(paths) else "all nodes can take a new key"
    )
    try:
        run_step_on_nodes(Step.OFFER, nodes, "all nodes accept the old key and the new one")
        _switch_ring_keyfile(args, keys.next_key_path(keys.AUTHKEY))
        run_step_on_nodes(Step.SWITCH, nodes, "all nodes use the new key")
        _switch_ring_keyfile(args, None)
        run_step_on_nodes(Step.RETIRE, nodes[::-1], "no node accepts the old key, or certificates that were made from it")
    except BaseException:
        complain(f"the rotation is not finished, and both keys are valid: {AGAIN} continues it")
        raise
    _restore_miss_count(args, document)
    return 0


def _require_default_keyfile(document: Document) -> None:
    """Raise RequestRefused if corosync.conf specifies an inline key or a custom key file. A rotation cannot replace such
    keys."""
    if document.get("totem.key") or corosync_key_path(document) not in (None, keys.AUTHKEY, keys.next_key_path(keys.AUTHKEY)):
        mend = f"copy the key to {keys.AUTHKEY} on all nodes, and remove that line with `corolistener config push FILE`"
        raise RequestRefused("other-keyfile", f"{document.path} has totem.key or {KEYFILE}: {mend}")


def _require_all_members(args: argparse.Namespace) -> None:
    """Raise RequestRefused unless all nodes are members. A node that missed the new key could never rejoin."""
    with session.open_reader(args.config) as daemon:
        status = daemon.status()
    nodes = status["nodes"]
    if absent := [node["id"] for node in nodes if not node["member"]]:
        names = vm_text.node_names(nodes)
        mend = f"`systemctl restart corosync` there, or `corolistener node remove {commands.node_argument(absent[0], names)}`"
        if absent[0] in hold_text.held_nodes(status):
            mend = hold_text.REPAIR
        raise RequestRefused("absent", f"{names[absent[0]]} is not a member, and a new key would lock it out: {mend}")


def _request_rotation_step(node: NodeFacts, wanted: Pull) -> None:
    """Ask a node to perform one step of the key rotation. Tries each of the node's addresses. Raises RequestRefused."""
    reasons = list[str]()
    for address in node.addresses:
        found = query_other_nodes(replace(wanted, source=address))
        if found.answers:
            return
        reasons += [f"{where}: {why}" for where, why in found.failures]
    raise RequestRefused("rotation", f"{node.name or f'node {node.nodeid}'}: {'; '.join(reasons)}")


def _switch_ring_keyfile(args: argparse.Namespace, keyfile: Path | None) -> None:
    """Make corosync on all nodes read its key from `keyfile` (None: the default file).

    Blocks until this change can no longer be rolled back.
    """
    document = steps.read_corosync_conf(args)
    if corosync_key_path(document) is None:
        return
    wait_s = _set_totem_value(args, KEYFILE, str(keyfile) if keyfile else None) / 1000 + MARGIN_S
    print(f"corosync reads {keyfile or keys.AUTHKEY}; waiting {wait_s:.0f} s, until the rollback window has passed", flush=True)
    time.sleep(wait_s)
    _require_all_members(args)


def _restore_miss_count(args: argparse.Namespace, before: Document) -> None:
    """Reset totem.miss_count_const to its value in the original corosync.conf (`before`).

    The master lowers this value while the key is being changed (coroconf/rekey).
    """
    if steps.read_corosync_conf(args).get(rekey.MISS_COUNT) != (value := before.get(rekey.MISS_COUNT)):
        _set_totem_value(args, rekey.MISS_COUNT, value)


def _set_totem_value(args: argparse.Namespace, path: str, value: str | None) -> int:
    """Set or remove a totem setting in corosync.conf on all nodes. Return how long the change can be rolled back, in ms."""
    answer = edits.apply_on_all_nodes(args.config, lambda text: rekey.with_totem(parse(text), path, value).to_bytes())
    return int(answer.get("probation_ms", 0))
