"""`node edit --address`: gives a stopped node new ring addresses, while the other nodes keep running.

corosync refuses a reload that changes the address of a listed node (exec/totemconfig.c, check_things_have_not_changed). So the
node is removed in one transaction, and is listed again in the next. The master checks both like any other change: a node that
may still run VMs is not removed.

A host with NFS mounts must reboot. A mount keeps its connection from the old address, and hangs for minutes. It also goes on
reporting the old `clientaddr`, by which the cluster checks whether a lost node still lives.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass

from corolistener.cli.common import session
from corolistener.cli.common.parser import complain
from corolistener.cli.setup import edits
from corolistener.confchange.reading import parse_cluster
from corolistener.core.model.config import node_display_name
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.rewrite import with_addresses, with_arbiter, with_node_removed, with_version
from corolistener.coroconf.tree import parse
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.text import render


@dataclass(slots=True)
class Move:
    """The two edits of the file at `path`. `before` is the last file that listed the node with its old addresses."""

    path: str
    node: int
    addresses: Sequence[str]
    before: bytes

    def conf_with_new_addresses(self) -> bytes:
        """Return `before` with the new addresses. Raises ConfigError."""
        return with_addresses(self.before, self.node, self.addresses, self.path)

    def remove_node(self, text: bytes) -> bytes:
        """Return `text` without the node. Raises ConfigError."""
        if read_facts(parse(text, self.path)).node(self.node) is None:
            return text
        self.before = text
        return with_node_removed(text, self.node, self.path)

    def add_node_again(self, text: bytes) -> bytes:
        """Return the file that lists the node again. Raises RequestRefused if that file would undo another change."""
        moved = _with_version_and_arbiter_of(self.conf_with_new_addresses(), text)
        if text not in (moved, _with_version_and_arbiter_of(with_node_removed(self.before, self.node), text)):
            raise RequestRefused("refused", f"another change of {self.path} came in between; see `corolistener config show`")
        return moved


def assign_to_node(config: str | None, node: int, addresses: Sequence[str]) -> None:
    """Change the node's addresses on all members, and print the next step. Raises RequestRefused, ConfigError, ClientError."""
    path = session.load_settings(config).cluster.corosync_conf
    shown = ",".join(addresses)
    move = Move(path, node, addresses, Versions(path).read_bytes())
    name = node_display_name(parse_cluster(move.before, path).nodes, node)
    if move.conf_with_new_addresses() == move.before:
        print(f"{name} already has the address {shown}")
        return
    _require_ready(config, move, name)
    edits.apply_on_all_nodes(config, move.remove_node)
    try:
        answer = edits.apply_on_all_nodes(config, move.add_node_again)
    except BaseException:
        mend = f"`corolistener config revert {_config_version(move.before)}` lists it with its old address; then try again"
        complain(f"{name} was removed from the nodelist, and may not be back (`corolistener node list`): {mend}")
        raise
    print(f"{name} has the address {shown}" + "".join(f"; {told}" for told in [render.probation_notice(answer)] if told))
    if (entry := read_facts(parse(move.conf_with_new_addresses())).node(node)) is not None and entry.name in addresses:
        complain(f"{name} is now called {entry.name}: replace each agent that uses its name (`corolistener fence agent list`)")
    print(f"On {name}, give the machine this address, and reboot it. Without NFS mounts, this is enough instead:")
    print("  corolistener config pull")
    print("  systemctl start corosync corolistener")


def _require_ready(config: str | None, move: Move, name: str) -> None:
    """Raise RequestRefused if the node still runs, or if the local file has an edit that the daemon does not know."""
    with session.open_reader(config) as daemon:
        status = daemon.status()
    if any(each["id"] == move.node and each["status"] == "joined" for each in status["nodes"]):
        why = f"{name} is running, and corosync cannot change the address of a running node"
        mend = f"first `corolistener leave` on {name}, then this command on another node"
        if len(status["nodes"]) == 1:
            mend = f"stop corolistener and corosync, edit {move.path}, and run `corolistener config keygen --tls` if it has VMs"
        raise RequestRefused("running", f"{why}: {mend}")
    local_sha256 = hashlib.sha256(move.before).hexdigest()
    if status["file"]["version"] == _config_version(move.before) and status["file"]["sha256"] != local_sha256:
        raise RequestRefused("refused", f"{move.path} has an edit that is not in force: see `corolistener config diff`")


def _with_version_and_arbiter_of(text: bytes, present: bytes) -> bytes:
    """Return `text` with the version and the arbiter of the `present` file. The master switches the arbiter by itself."""
    facts = read_facts(parse(present))
    if read_facts(parse(text)).arbiter != facts.arbiter:
        text = with_arbiter(text, facts.arbiter)
    return with_version(text, facts.config_version)


def _config_version(text: bytes) -> int:
    return read_facts(parse(text)).config_version
