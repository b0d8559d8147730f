"""The settings that must be equal on all nodes. Each node sends them in its Hello message (core/mastership/differences).

Devices, paths and the resource limits for VMs may differ. This module also knows which changes need a restart.
"""

from dataclasses import fields, replace
from typing import Any

from corolistener import __version__
from corolistener.core.model.config import SharedUse
from corolistener.settings.schema import Disk, Settings, Vms

VOLUNTARY = ("return_after_maintenance", "balance", "balance_threshold_percent", "hold_off_s")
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
        *("uri", "migrate_uri", "manage", "shared_storage", "on_shutdown", "migrate_tls", "migrate_network"),
        *("activation", "release_locks", "storage_timeout_s", "tolerate", "on_overcommit"),
        *VOLUNTARY,
    ),
}
FIXED = ("paths", "locks", "control", "vms", "disk", "store", "xapi")
"""The sections of the settings file that are read only at startup."""
FIXED_KEYS = {"cluster": ("key_file", "pull_port"), "fencing": ("watchdog", "watchdog_device", "watchdog_timeout_ms")}
"""The keys of other sections that are read only at startup."""
LIVE = (
    *("parallel_starts", "on_shutdown", "storage_timeout_s", "tolerate", "on_overcommit", *VOLUNTARY),
    *("migrate_timeout_s", "migrate_throttle", "migrate_downtime_ms", "migrate_bandwidth_mib"),
)
"""The keys of [vms] that a reload applies."""


def waiting(settings: Settings, started: Settings) -> tuple[str, ...]:
    """Return the keys that have changed since the daemon's start, and take effect only at the next start."""
    started = replace(started, disk=_disk(settings, started))
    tables = {table: tuple(each.name for each in fields(getattr(settings, table))) for table in FIXED} | FIXED_KEYS
    pairs = ((table, key) for table, keys in tables.items() for key in keys if table != "vms" or key not in LIVE)
    return tuple(f"{t}.{key}" for t, key in pairs if getattr(getattr(settings, t), key) != getattr(getattr(started, t), key))


def after_reload(fresh: Settings, started: Settings) -> Settings:
    """Return the settings after a reload. The places that other processes rely on stay until the next start."""
    return replace(fresh, paths=started.paths, locks=started.locks, disk=_disk(fresh, started), xapi=started.xapi)


def _disk(fresh: Settings, started: Settings) -> Disk:
    """Return the table [disk] after a reload. Only the name of the disk follows at once."""
    return replace(started.disk, device=fresh.disk.device) if started.disk.device and fresh.disk.device else started.disk


def use_of(settings: Settings, started: Settings) -> SharedUse:
    """Return what this node reports about its use of the shared settings."""
    agents = ("fencing.agent",) if 0 < settings.shared.agents < len(settings.agents) else ()
    return SharedUse(settings.shared.id, (*settings.shared.overridden, *agents), waiting(settings, started))


def relied_on(settings: Settings, vms: Vms) -> tuple[tuple[str, str], ...]:
    """Return the settings that must match on all nodes, as sorted (`table.key`, value) pairs.

    `vms` is the [vms] table with which the daemon was started.

    Settings with their default value are left out, so that the Hello stays short. The version of corolistener is always
    included.
    """
    said = {"version": __version__}
    vms = replace(vms, **{key: getattr(settings.vms, key) for key in LIVE})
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
