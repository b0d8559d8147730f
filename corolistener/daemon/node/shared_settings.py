"""Applies the traits of the settings (settings/types): which changes wait for a restart, and what must match on all nodes."""

from dataclasses import replace
from operator import attrgetter

from corolistener import __version__
from corolistener.core.model.config import SharedUse
from corolistener.settings.schema import KNOWN, TABLES, Settings
from corolistener.settings.types import ALL_OR_NONE, RESTART, SAME, STOP, fields_with_traits
from corolistener.wire import redact

ANNOUNCED_AS = {"disk.device": "disk", "xapi.config": "xapi"}
"""The keys that have another name in the Hello."""


def keys_awaiting_restart(settings: Settings, started: Settings) -> tuple[str, ...]:
    """Return the keys that have changed since the daemon's start, and take effect only at the next start."""
    started = _with_disk_name(started, settings)
    return tuple(key for key in KNOWN.keys_with_traits(RESTART | STOP) if attrgetter(key)(settings) != attrgetter(key)(started))


def settings_after_reload(fresh: Settings, started: Settings) -> Settings:
    """Return the settings after a reload. The keys that need a restart keep their values."""
    started = _with_disk_name(started, fresh)
    tables = {}
    for name, table in TABLES.items():
        kept = {key.name: getattr(getattr(started, name), key.name) for key in fields_with_traits(table, RESTART)}
        tables[name] = replace(getattr(fresh, name), **kept)
    return replace(fresh, **tables)


def _with_disk_name(started: Settings, fresh: Settings) -> Settings:
    """Return `started` with the new name of its heartbeat disk. Only adding or removing the disk needs a restart."""
    if started.disk.device and fresh.disk.device:
        return replace(started, disk=replace(started.disk, device=fresh.disk.device))
    return started


def shared_settings_use(settings: Settings, started: Settings) -> SharedUse:
    """Return what this node reports about its use of the shared settings."""
    agents = ("fencing.agent",) if 0 < settings.shared.agents < len(settings.agents) else ()
    return SharedUse(settings.shared.id, (*settings.shared.overridden, *agents), keys_awaiting_restart(settings, started))


def settings_that_must_match(settings: Settings) -> tuple[tuple[str, str], ...]:
    """Return the settings that must match on all nodes, as sorted (`table.key`, value) pairs (core/mastership/differences).

    Settings with their default value are left out, so that the Hello stays short. The version of corolistener is always
    included.
    """
    said = {"version": __version__}
    usual = Settings()
    for key in KNOWN.keys_with_traits(SAME):
        if (value := attrgetter(key)(settings)) != attrgetter(key)(usual):
            said[key] = redact.mask_url_passwords(_format_value(value))
    said |= {
        ANNOUNCED_AS.get(key, key): "yes"
        for key in KNOWN.keys_with_traits(ALL_OR_NONE)
        if attrgetter(key)(settings) is not None
    }
    said.pop("cloud.mask", None)  # it has several spellings, so the prefix length is sent with the IP
    if settings.address is not None:
        said["cloud.ip"] = f"{settings.address.ip}/{settings.address.prefix}"
    if not settings.vms.enabled:
        said["vms.enabled"] = "no"
    if settings.replicated:
        said["database"] = "yes"
    return tuple(sorted(said.items()))


def _format_value(value: object) -> str:
    """Return a value as text. Lists are sorted, because their order in the file does not matter."""
    if isinstance(value, tuple):
        return " ".join(sorted(map(_format_value, value)))
    return str(getattr(value, "value", value))
