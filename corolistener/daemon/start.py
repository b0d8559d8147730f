"""Waits for the prerequisites of the daemon: this node's address, corosync.conf and the directories.

At boot, a prerequisite can appear after the daemon has started, such as a DHCP address or a directory on another disk. systemd
does not restart the daemon after a configuration error. So the daemon waits for anything that is missing, and exits only if a
file is invalid.
"""

import time
from collections.abc import Callable
from typing import NamedTuple

from corolistener.core.model.config import Cluster
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.tree import parse
from corolistener.corosync.cmap import Cmap
from corolistener.corosync.errors import CsError
from corolistener.daemon import let_go
from corolistener.daemon.process.log import Log
from corolistener.daemon.process.sdnotify import Notifier
from corolistener.effects.state import directories, state_format
from corolistener.errors import MissingError
from corolistener.host.corosync_conf import Versions
from corolistener.host.local_node import find_own_node_id
from corolistener.host.threads import start_thread
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings

AGAIN_S = 0.3
ANSWER_S = 1.0


class Here(NamedTuple):
    """The facts that the daemon needs to start.

    If the permissions of the state directory were just fixed, `corrected` describes what was wrong. Otherwise it is None.
    """

    node: NodeId
    cluster: Cluster
    corrected: str | None


def wait_for_prerequisites(settings: Settings, ended: Callable[[], bool]) -> Here | None:
    """Block until all prerequisites of the daemon exist. Return None if `ended()` becomes true first. Raises ConfigError.

    Before waiting, release the cloud IP, locks and service of the previous daemon process, because the other nodes take over
    after a few seconds.
    """
    try:
        return _prepare_and_find_node(settings)
    except MissingError as error:
        missing = str(error)
    let_go.release_recorded_duties(settings.paths.run)
    log = Log(settings.log)
    notifier = Notifier()
    said = ""
    notifier.send_ready()
    try:
        while not ended():
            if missing != said:
                log.say("start-waits", why=missing)
                notifier.send_status(f"waits: {missing}")
                said = missing
            notifier.feed_watchdog()
            time.sleep(AGAIN_S)
            try:
                return _prepare_and_find_node(settings)
            except MissingError as error:
                missing = str(error)
        return None
    finally:
        log.close()


def _prepare_and_find_node(settings: Settings) -> Here:
    corrected = directories.prepare_state_directory(settings.paths.state)
    state_format.check_and_record_format(settings.paths.state)
    directories.require_safe_run_directory(settings.paths.run)
    return Here(*find_local_node(settings), corrected)


def find_local_node(settings: Settings) -> tuple[NodeId, Cluster]:
    """Return this node's id and the cluster configuration. Raises ConfigError, or MissingError if a retry may help.

    The id is read from the running corosync. This method works even if the node has lost its address. If corosync is not
    running, the id is found by matching this machine's addresses against the nodelist.
    """
    path = settings.cluster.corosync_conf
    cluster, text = Versions(path).load()
    facts = read_facts(parse(text, path))
    me = _ask_corosync_for_node_id(facts) or find_own_node_id(facts.nodes)
    if me is None:
        listed = ", ".join(node.addresses[0] for node in facts.nodes if node.addresses) or "none"
        raise MissingError(path, 0, f"no address of this machine is a ring address of the nodelist ({listed})")
    return me, cluster


def _ask_corosync_for_node_id(facts: Facts) -> NodeId | None:
    """Return the node id that the running corosync uses.

    Returns None if corosync does not answer, or if its cluster name, node id or address differs from `facts`.
    """
    try:
        name, nodeid, address = start_thread(_read_corosync_identity).result(ANSWER_S)
    except (CsError, TimeoutError):
        return None
    node = next((node for node in facts.nodes if node.nodeid == nodeid), None)
    return node.nodeid if node is not None and name == facts.cluster_name and address in node.addresses else None


def _read_corosync_identity() -> tuple[object, object, object]:
    """Return (cluster name, node id, first ring address) from the running corosync. Raises CsError."""
    with Cmap() as known:
        entry = f"nodelist.node.{known.get('nodelist.local_node_pos')!s}"
        return known.get("totem.cluster_name"), known.get(f"{entry}.nodeid"), known.get(f"{entry}.ring0_addr")
