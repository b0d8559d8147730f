"""The settings that must be equal on all nodes. Each node sends them in its Hello message (core/mastership/differences).

Devices, paths and the resource limits for VMs are local settings, and may differ.
"""

from dataclasses import fields
from typing import Any

from corolistener import __version__
from corolistener.settings.schema import Settings, Vms

KEYS = {
    "cluster": ("pull_port", "on_takeover"),
    "fencing": (
        *("proofs", "heartbeat_ms", "lease_ms", "grace_ms", "margin_ms", "restart_ms", "hello_ms", "start_grace_s"),
        *("watchdog", "watchdog_timeout_ms", "weak_watchdogs", "disallowed", "witness", "witness_hold_ms"),
    ),
    "disk": ("beat_ms", "stale_ms", "arbiter", "prefer"),
    "service": ("unit", "timeout_s", "max_restarts"),
    "database": ("directory", "port", "user", "max_lag"),
    "vms": (
        *("uri", "migrate_uri", "manage", "shared_storage", "on_shutdown", "migrate_tls"),
        *("activation", "storage_timeout_s", "tolerate", "on_overcommit"),
    ),
}


def relied_on(settings: Settings, vms: Vms) -> tuple[tuple[str, str], ...]:
    """Return the settings that must match on all nodes, as sorted (`table.key`, value) pairs.

    `vms` is the [vms] table with which the daemon was started.

    Settings with their default value are left out, so that the Hello stays short. The version of corolistener is always
    included.
    """
    said = {"version": __version__}
    for table, keys in KEYS.items():
        said |= _said(table, vms if table == "vms" else getattr(settings, table), keys)
    if settings.address is not None:
        said["cloud.ip"] = f"{settings.address.ip}/{settings.address.prefix}"
    said |= {f"service.{hook}": "yes" for hook in ("relocate", "placed") if getattr(settings.service, hook) is not None}
    if settings.disk.device is not None:
        said["disk"] = "yes"
    if settings.xapi.config is not None:
        said["xapi"] = "yes"
    if settings.replicated:
        said["database"] = "yes"
    return tuple(sorted(said.items()))


def _said(table: str, given: Any, keys: tuple[str, ...]) -> dict[str, str]:
    defaults = {each.name: each.default for each in fields(given)}
    values = {key: getattr(given, key) for key in keys}
    return {f"{table}.{key}": _text(value) for key, value in values.items() if value != defaults[key]}


def _text(value: object) -> str:
    """Return a value as text. Lists are sorted, because their order in the file does not matter."""
    if isinstance(value, tuple):
        return " ".join(sorted(map(_text, value)))
    return str(getattr(value, "value", value))
