"""Restarts this daemon for `corolistener settings restart`, which asks through the server of `config pull`."""

from corolistener.answers.status import Status
from corolistener.daemon.node.node import Node
from corolistener.errors import RequestRefused
from corolistener.host import systemd
from corolistener.host.threads import run_in_thread
from corolistener.text import settings_text


async def restart_if_harmless(node: Node, now: bool) -> None:
    """Raise RequestRefused unless a restart is harmless. With `now`, begin it if a setting waits for it. Raises EffectError.

    systemd's restart job tells this process that another one follows, so it releases nothing (daemon/process/restart_job).
    """
    if not await run_in_thread(systemd.runs_this_process):
        raise RequestRefused("by-hand", "systemd does not run its daemon")
    if node.unusable:
        raise RequestRefused("not-now", "its settings file cannot be used")
    if why := why_not_to_restart(node.status()):
        raise RequestRefused("not-now", why)
    if now and settings_text.keys_applied_by_restart(node.config.shared.restart):
        await run_in_thread(systemd.request_daemon_restart)


def why_not_to_restart(status: Status) -> str:
    """Return why this node should not be without its daemon for a moment, or ''."""
    ledger = status["ledger"]
    reasons = {
        "its daemon is starting or stopping": status["mode"] != "running",
        "it has no quorum": not status["quorate"],
        "not all nodes are members": not all(each["member"] for each in status["nodes"]),
        "it has no lease": not status["lease"]["valid"],
        "its ledger is not committed": not (ledger["open"] and ledger["committed"]),
        "it is taking or releasing the master's duties": status["phase"] not in ("idle", "settled"),
        "corosync.conf is being changed": status["config"]["rewriting"] != "idle",
    }
    return next((why for why, applies in reasons.items() if applies), "")
