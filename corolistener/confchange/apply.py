"""Performs the core's actions on corosync.conf (the `config` lane), and reads the facts that the core needs from the file.

Only PrepareConfig interprets a change; the other actions just copy bytes that the members agreed on. Files are accessed through
a Store, which uses a directory in the daemon. The simulator's Store keeps the files in memory.
"""

import ipaddress
import itertools
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, assert_never

from corolistener.confchange.reading import config_id, parse_cluster
from corolistener.core.model.config import Cluster, ConfigId, node_display_name
from corolistener.core.model.edits import (
    AddNode,
    AddNodes,
    BumpVersion,
    EditNode,
    PushText,
    RemoveNode,
    RevertTo,
    SetArbiter,
    SetPriorities,
)
from corolistener.core.protocol import commands
from corolistener.core.protocol.actions import InstallConfig, PrepareConfig, ReadConfig, ReloadConfig, WithdrawConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.coroconf import rekey
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.rewrite import (
    NodeSpec,
    with_arbiter,
    with_node_added,
    with_node_edited,
    with_node_removed,
    with_priorities,
    with_version,
)
from corolistener.coroconf.successor import needs_no_probation, only_removes_nodes, validate_successor
from corolistener.coroconf.tree import parse
from corolistener.errors import ConfigError
from corolistener.ids import NodeId
from corolistener.wire.pull import TEXT_MOST

ConfigAction = ReadConfig | PrepareConfig | InstallConfig | WithdrawConfig | ReloadConfig
Remarks = tuple[tuple[str, str], ...]
PUSHED = "pushed file"
STEP_MOST = 1000
"""Maximum increase of config_version in one push. Versions never decrease, so a large jump would waste version numbers
permanently."""
FIRST_ID = 2
"""The lowest id that is assigned automatically to a new node. Id 1 is for the node that runs `init`. In a cluster that has no
node 1, a newcomer must not get ahead of the others: the lowest id wins a tie, and new machines run a sample file as node 1."""
HOST_NAME = re.compile(r"(?=.{1,253}$)[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?)*")


class Store(Protocol):
    """Storage for corosync.conf and its saved versions. Raises ConfigError for invalid files, EffectError for system errors."""

    @property
    def path(self) -> Path:
        """The path of corosync.conf, as shown in error messages."""
        ...

    def load(self) -> tuple[Cluster, bytes]:
        """Return the parsed facts and the raw bytes of corosync.conf."""
        ...

    def read_saved_version(self, version: int) -> bytes:
        """Return the saved copy of corosync.conf with this version."""
        ...

    def install(self, config: ConfigId, text: bytes, me: NodeId) -> Remarks:
        """Replace corosync.conf with `text`, and save a copy of the old file."""
        ...

    def restore_previous(self, config: ConfigId, previous: ConfigId) -> Remarks:
        """Roll corosync.conf back from the version `config` to the saved version `previous`."""
        ...


@dataclass(frozen=True, slots=True)
class Draft:
    """A changed corosync.conf whose config_version is not updated yet.

    - `label`: the name of the file in error messages.
    - `version`: the config_version that the file will get.
    """

    text: bytes
    label: str
    version: int


def perform_config_action(store: Store, me: NodeId, action: ConfigAction) -> Outcome:
    """Perform an action on corosync.conf. For ReloadConfig, only check that the expected version is on disk.

    After a successful action, `Outcome.cluster` describes the installed file. After PrepareConfig, it describes the prepared
    file instead. Raises ConfigError or EffectError.
    """
    match action:
        case ReadConfig() | ReloadConfig():
            cluster, text = store.load()
            if cluster.id != action.config:
                return Outcome(Result.FAILED, why=_describe_unexpected_file(store, me, cluster, action.config))
            return Outcome(Result.DONE, cluster=cluster, text=text)
        case PrepareConfig():
            return _prepare_changed_file(store, me, action)
        case InstallConfig():
            facts = store.install(action.config, action.text, me)
            return Outcome(Result.DONE, facts=facts, cluster=parse_cluster(action.text))
        case WithdrawConfig():
            facts = store.restore_previous(action.config, action.previous)
            return Outcome(Result.DONE, facts=facts, cluster=store.load()[0])
        case _:
            assert_never(action)


def _prepare_changed_file(store: Store, me: NodeId, action: PrepareConfig) -> Outcome:
    base, text = store.load()
    edited = PushText(text)  # the change that an operator sends by editing the local file in place and pushing it
    if base.id != action.base and action.change != edited:
        return Outcome(Result.FAILED, why=_describe_unexpected_file(store, me, base, action.base))
    draft = _draft_change(store, action, base, text)
    changed = with_version(draft.text, draft.version, draft.label)
    _validate_replacement(text, changed, draft.label, {*action.members, me}, me)
    in_force = _read_text_in_force(store, action.base, text) if isinstance(action.change, PushText | RevertTo) else None
    if in_force is not None:
        changed = rekey.prepared(parse(in_force), parse(changed, draft.label)).to_bytes()
        _check_length(changed, draft.label)
    facts = (("ring", "same"),) if _skips_probation(action, in_force, changed) else ()
    return Outcome(Result.DONE, facts=facts, cluster=parse_cluster(changed, draft.label), text=changed)


def _skips_probation(action: PrepareConfig, in_force: bytes | None, new: bytes) -> bool:
    """Return whether a change gets no probation. A removed node is no member, so a rollback brings no vote back."""
    if isinstance(action.change, RemoveNode):
        return True
    if in_force is None:
        return False
    return needs_no_probation(in_force, new) or only_removes_nodes(in_force, new)


def _read_text_in_force(store: Store, base: ConfigId, text: bytes) -> bytes | None:
    """Return the text of the corosync.conf that is in effect, or None if this node has no copy.

    `text` is the current file on disk, which may have been edited by hand.
    """
    try:
        found = text if config_id(text) == base else store.read_saved_version(base.version)
        return found if config_id(found) == base else None
    except ConfigError:
        return None


def _describe_unexpected_file(store: Store, me: NodeId, found: Cluster, wanted: ConfigId) -> str:
    mend = (
        f"`{commands.config_push_command(str(store.path))}` on that node applies the edit, "
        "`config pull --from ADDRESS --force` discards it"
    )
    return f"{store.path} of {node_display_name(found.nodes, me)} is {found.id}, not {wanted}: somebody changed it; {mend}"


def _draft_change(store: Store, action: PrepareConfig, base: Cluster, text: bytes) -> Draft:
    """Apply the change and return a draft, which has no new version number and is not validated yet. Raises ConfigError."""
    path = str(store.path)
    change = action.change
    match change:
        case PushText():
            return Draft(change.text, PUSHED, max(action.version, _pushed_version(change.text, action.base.version)))
        case SetArbiter():
            return Draft(with_arbiter(text, change.on, path), path, action.version)
        case RevertTo():
            return Draft(store.read_saved_version(change.version), f"{store.path.name}.{change.version}", action.version)
        case AddNode() | AddNodes() | EditNode() | RemoveNode() | SetPriorities() | BumpVersion():
            return Draft(_apply_edit(text, change, base, action, path), path, action.version)
        case _:
            assert_never(change)


def _validate_replacement(old: bytes, new: bytes, label: str, members: Iterable[NodeId], me: NodeId) -> None:
    """Check that `new` is a valid replacement for the corosync.conf `old` in the running cluster. Raises ConfigError."""
    _check_length(new, label)
    document = parse(new, label)
    listed = {node.nodeid for node in read_facts(document).nodes}
    lists = document.sections("nodelist")
    for member in sorted(members):
        if member not in listed:
            name = node_display_name(parse_cluster(old, label).nodes, member)
            why = f"{name} is running and not in this nodelist: put it back, or stop its corosync first"
            why += ", or run `corolistener leave --remove` there"
            raise ConfigError(label, lists[-1].line if lists else 0, why)
    # `new` equals `old` if an operator has edited the file in place and already raised its version. In that case, validate
    # `new` alone.
    validate_successor(None if new == old else old, new, me, label)


def _check_length(text: bytes, label: str) -> None:
    if len(text) > TEXT_MOST:
        raise ConfigError(label, 0, f"{len(text)} bytes are too many for a corosync.conf: {TEXT_MOST} at most")


def _pushed_version(text: bytes, present: int) -> int:
    """Return the config_version of a pushed file. `present` is the version that is in effect.

    Raises ConfigError if the pushed version is too far above `present`, or below it. A lower version means that the cluster's
    file has changed since the operator fetched it.
    """
    _check_length(text, PUSHED)
    document = parse(text, PUSHED)
    version = read_facts(document).config_version
    entry = document.entry("totem.config_version")
    if version > present + STEP_MOST:
        why = f"version {version} is more than {STEP_MOST} above {present}, and no later file could have a lower one"
        raise ConfigError(PUSHED, entry.line if entry else 0, why)
    if version >= present:
        return version
    said = f"version {version}" if entry else "a file without config_version"
    why = f"{said} is older than {present}: fetch with config show, edit, push again"
    raise ConfigError(PUSHED, entry.line if entry else 0, why)


def _apply_edit(
    text: bytes,
    change: AddNode | AddNodes | EditNode | RemoveNode | SetPriorities | BumpVersion,
    base: Cluster,
    action: PrepareConfig,
    path: str,
) -> bytes:
    taken = {*action.named, *(node.id for node in base.nodes)}
    match change:
        case AddNode():
            return _with_nodes_added(text, (change,), taken, path)
        case AddNodes():
            return _with_nodes_added(text, change.nodes, taken, path)
        case EditNode():
            return with_node_edited(text, change.id, _edited_node_keys(change, path), path)
        case RemoveNode():
            if change.id in action.members:
                ways = "stop its corosync first, then remove it; or run `corolistener leave --remove` there, which does both"
                raise ConfigError(path, 0, f"{node_display_name(base.nodes, change.id)} is running: {ways}")
            return with_node_removed(text, change.id, path)
        case SetPriorities():
            return with_priorities(text, dict(change.priorities), path)
        case BumpVersion():
            return text
        case _:
            assert_never(change)


def strip_file_position(why: str) -> str:
    """Return the reason for a refused push without the place in the file, for a file that no operator has written."""
    return re.sub(rf"^{PUSHED}(:\d+)?: ", "", why)


def _with_nodes_added(text: bytes, nodes: tuple[AddNode, ...], used: Iterable[int], path: str) -> bytes:
    taken = set(used)
    for node in nodes:
        spec = _new_node_spec(node, taken, path)
        text = with_node_added(text, spec, path)
        taken.add(spec.nodeid)
    return text


def _new_node_spec(change: AddNode, taken: set[int], path: str) -> NodeSpec:
    """Return the nodelist entry for a new node. Raises ConfigError for an invalid address.

    `change.address` contains one address for each link, separated by commas.
    """
    nodeid = change.id or next(number for number in itertools.count(FIRST_ID) if number not in taken)
    addresses = tuple(address.strip() for address in change.address.split(","))
    for address in addresses:
        if not _is_address_or_host_name(address):
            raise ConfigError(path, 0, f"cannot add the node: {address!r} is neither an address nor a host name")
    name = change.name or (addresses[0] if len(addresses) > 1 else "")  # with several links, corosync needs a name
    return NodeSpec(nodeid, addresses, name, change.priority or None, change.replication)


def _is_address_or_host_name(text: str) -> bool:
    """Return True for an IP address or a host name. A name whose last part is a number is treated as a typo (RFC 3696, 2)."""
    try:
        return bool(ipaddress.ip_address(text))
    except ValueError:
        return bool(HOST_NAME.fullmatch(text)) and not text.rpartition(".")[2].isdigit()


def _edited_node_keys(change: EditNode, path: str) -> dict[str, str | None]:
    """Return the new values of the node's keys; an empty name removes the key. Raises ConfigError if nothing changes."""
    changes: dict[str, str | None] = {}
    if change.name is not None:
        changes["name"] = change.name or None
    if change.priority is not None:
        changes["prio"] = str(change.priority)
    if change.replication is not None:
        changes["replication"] = "on" if change.replication else "off"
    if not changes:
        raise ConfigError(path, 0, "name, priority or replication must be given to change a node")
    return changes
