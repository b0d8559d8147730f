"""The settings of corosync.conf that a running corosync does not apply on a reload.

Observed with corosync 3.1.7: for most of these settings, corosync logs "cannot be changed at run-time", and cmap keeps the
value that is in use. corosync silently ignores changes to the votequorum options and to the port.
"""

from collections.abc import Iterable, Mapping

from corolistener.coroconf.tree import Document

NAMED = (
    *(f"totem.{key}" for key in ("transport", "ip_version", "cluster_name", "netmtu", "threads", "rrp_mode")),
    *(f"system.{key}" for key in ("move_to_root_cgroup", "allow_knet_handle_fallback", "sched_rr", "priority", "qb_ipc_type")),
    *("system.state_dir", "quorum.provider"),
)
SILENT = (
    *(f"quorum.{key}" for key in ("wait_for_all", "last_man_standing", "auto_tie_breaker", "allow_downscale")),
    "totem.link_mode",
)
LINK = "totem.interface"
OF_KNET = (f"{LINK}.mcastport", f"{LINK}.knet_transport")
OF_UDP = (f"{LINK}.mcastport", f"{LINK}.mcastaddr", f"{LINK}.broadcast")
"""The settings that corosync uses to create a link's sockets, for knet and for udp. A reload does not recreate the sockets."""
APART = ("totem.transport", *OF_KNET, *OF_UDP)
"""Settings that must be equal on all nodes: nodes that run with different values cannot communicate."""
DEFAULTS = {"totem.transport": "knet", "totem.link_mode": "passive", f"{LINK}.knet_transport": "udp", f"{LINK}.broadcast": "no"}


def changed(before: Document, after: Document) -> list[str]:
    """Return the changed settings that take effect only after a restart of corosync."""
    plain = [
        path
        for path in (*NAMED, *SILENT)
        if _text_or_default(before.get(path), path) != _text_or_default(after.get(path), path)
    ]
    sockets = OF_UDP if after.get("totem.transport") == "udp" else OF_KNET
    return [*plain, *(path for path in sockets if _values_by_link(before, path) != _values_by_link(after, path))]


def outdated(document: Document, running: Mapping[str, object]) -> list[str]:
    """Return the settings that have different values in the running corosync (cmap) and in the file."""
    paths = [path for path in NAMED if path.startswith("totem.")]
    return [path for path in paths if _text_or_default(document.get(path), path) != _text_or_default(running.get(path), path)]


def advice(paths: Iterable[str]) -> str:
    """Return instructions for the administrator on how to make these settings take effect."""
    paths = tuple(paths)
    text = f"corosync applies {', '.join(paths)} only when it starts: `systemctl restart corosync` on every node"
    if apart := [path for path in paths if path in APART]:
        return f"{text}, all at once: nodes that differ in {' or '.join(apart)} cannot communicate, so all VMs pause"
    return f"{text}, one after the other"


def _text_or_default(value: object, path: str) -> str:
    return DEFAULTS.get(path, "") if value is None else str(value)


def _values_by_link(document: Document, path: str) -> dict[str, str]:
    """Return the value of a per-link setting for each link. Links that use the default value are omitted."""
    key = path.removeprefix(f"{LINK}.")
    links = document.sections(LINK)
    return {link.get("linknumber") or "0": value for link in links if (value := link.get(key)) and value != DEFAULTS.get(path)}
