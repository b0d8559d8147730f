"""Sets up the handlers for the requests that replace cman_tool (docs/coming-from/vmmanager-cman-xen.md#cman)."""

from corolistener.daemon.control.sessions import Sessions
from corolistener.daemon.requests.debugging import Debugging
from corolistener.daemon.requests.operators import Operators
from corolistener.daemon.requests.roster import RosterRequests
from corolistener.daemon.requests.shutdown import Shutdown
from corolistener.daemon.requests.votes import VoteRequests


def register_verbs(operators: Operators, sessions: Sessions) -> Shutdown:
    """Register the requests that replace cman_tool, and return the `Shutdown` object.

    The caller must run `Shutdown.tracker` and await `Shutdown.wait_until_finished()`.
    """
    node = operators.node
    shutdown = Shutdown(node, sessions, VoteRequests(node, sessions, operators.change_corosync_conf))
    RosterRequests(node, sessions, node.config_file.versions.read_bytes, shutdown.has_begun)
    Debugging(node, sessions)
    return shutdown
