"""Falls back to the last used `[vms] uri` if the setting was removed while the ledger still places VMs on this node.

Without a hypervisor connection, the node could not see its VMs and could falsely report that no VM is running (safety rule
2).
"""

from dataclasses import replace
from pathlib import Path

from corolistener.daemon.process.log import Log
from corolistener.effects.ledger.sqlite import LedgerFile
from corolistener.errors import ConfigError, EffectError
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings

FILE = "uri"


def with_fallback_uri(settings: Settings, me: NodeId, log: Log) -> Settings:
    """Return the settings, with the last used `[vms] uri` filled in if the URI is unset and the ledger places VMs on this node.

    Raises ConfigError if the fallback is needed but no URI was saved, because the daemon must not start without seeing its VMs.
    """
    path = Path(settings.paths.state, FILE)
    if settings.vms.uri:
        _save_uri(path, settings.vms.uri, log)
        return settings
    names = _read_vms_placed_here(settings, me, log)
    if not names:
        return settings
    kept = _read_saved_uri(path)
    more = ", ..." if len(names) > 5 else ""
    many = f"this node has VMs in the ledger ({', '.join(names[:5])}{more})"
    if not kept:
        raise ConfigError(settings.path, 0, f"{many}, and [vms] uri is not set: set it, or move them off first")
    log.say("vms-uri-kept", uri=kept, why=f"{many}, and [vms] uri is not set: using the last known URI")
    return replace(settings, vms=replace(settings.vms, uri=kept))


def _read_vms_placed_here(settings: Settings, me: NodeId, log: Log) -> list[str]:
    """Return the VMs that the stored ledger places on this node.

    If the ledger cannot be read, return an empty list; `Node.open` reports that error later.
    """
    file = LedgerFile(Path(settings.paths.state))
    try:
        recalled = file.load_ledger()
    except (ConfigError, EffectError):
        return []
    finally:
        file.close()
    for path, why in file.aside:
        log.say("ledger-damaged", path=path, why=why)
    return sorted(row.vm.name for row in recalled.rows.placed if me in row.holders)


def _read_saved_uri(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8").strip()
    except (OSError, ValueError):
        return ""


def _save_uri(path: Path, uri: str, log: Log) -> None:
    if _read_saved_uri(path) == uri:
        return
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fresh = path.with_suffix(".new")
        fresh.write_text(uri + "\n", encoding="utf-8")
        fresh.replace(path)
    except OSError as error:
        log.say("vms-uri-not-kept", why=error.strerror or error)
