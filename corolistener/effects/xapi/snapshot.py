"""The two files in the run directory that outlive a daemon process: the checkpoint, and the snapshot of the liveset.

The snapshot is xapi's XML with instants in place of ages, so that integrations/xapi/stack only subtracts. Both block.
"""

import os
from collections.abc import Iterable, Iterator
from html import escape
from pathlib import Path

import msgspec

from corolistener.core.model.xapi import Checkpoint, HostEntry, Liveset, Pool
from corolistener.wire.codec import Codec
from corolistener.wire.names import NAMES

CHECKPOINT = "xapi.checkpoint"
LIVESET = "xapi.liveset"
CHECKPOINTS = Codec(Checkpoint, msgspec.json, NAMES)
FLAGS = ("liveness", "master", "statefile_access", "statefile_corrupted", "excluded")
LATENCIES = ("statefile_latency", "heartbeat_latency", "Xapi_healthcheck_latency")
AGES = ("time_since_last_update_on_statefile", "time_since_last_heartbeat", "time_since_xapi_restart_first_attempted")
LISTS = tuple(f"{kind}_active_list_on_{source}" for kind in ("heartbeat", "statefile") for source in ("heartbeat", "statefile"))
WARNINGS = (
    *("statefile_lost", "heartbeat_approaching_timeout", "statefile_approaching_timeout"),
    *("Xapi_healthcheck_approaching_timeout", "network_bonding_error"),
)
NETWORK = Path("/sys/class/net")


def load_checkpoint(run: str, boot: str) -> Checkpoint:
    """Return the checkpoint of this boot; the stage is offline if there is none. Raises OSError, ValueError."""
    try:
        found = CHECKPOINTS.decode(Path(run, CHECKPOINT).read_bytes())
    except FileNotFoundError:
        return Checkpoint()
    return found if found.boot == boot else Checkpoint()


def save_checkpoint_and_liveset(run: str, checkpoint: Checkpoint, liveset: Liveset | None, host_index: bool = False) -> None:
    """Replace both files. Without a `liveset`, a started stack keeps its snapshot. Raises OSError."""
    _replace_file(Path(run, CHECKPOINT), CHECKPOINTS.encode(checkpoint))
    if checkpoint.pool is None or not checkpoint.present:
        Path(run, LIVESET).unlink(missing_ok=True)
    elif liveset is not None:
        text = "\n".join([*_liveset_xml_lines(checkpoint.pool, liveset, host_index), ""])
        _replace_file(Path(run, LIVESET), f"{checkpoint.boot}\0{text}".encode())


def _replace_file(path: Path, content: bytes) -> None:
    """Replace a file at once. It need not survive a boot, so it is not synced."""
    new = path.with_name(f".{path.name}")
    with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "wb") as file:
        file.write(content)
    new.replace(path)


def _wrap_in_element(name: str, lines: Iterable[str]) -> list[str]:
    return [f"<{name}>", *(f"  {line}" for line in lines), f"</{name}>"]


def _leaf_elements(names: Iterable[str], values: Iterable[object]) -> Iterator[str]:
    for name, value in zip(names, values, strict=True):
        yield f"<{name}>{str(value).upper() if isinstance(value, bool) else value}</{name}>"


def _liveset_xml_lines(pool: Pool, liveset: Liveset, host_index: bool) -> Iterator[str]:
    names = {uuid: list(_leaf_elements(("HostID", "HostIndex"), (uuid, index))) for index, (_, uuid) in enumerate(pool.hosts)}
    body = [*_leaf_elements(["status"], ["Online" if liveset.hosts else "Starting"])]
    body += _wrap_in_element("localhost", names[pool.local][: 1 + host_index])
    if liveset.hosts:
        body += _online_status_lines(pool, liveset, list(names.values()))
    yield from ('<?xml version="1.0" encoding="utf-8"?>', '<ha_liveset_info version="1.0">')
    yield from (f"  {line}" for line in body)
    yield "</ha_liveset_info>"


def _online_status_lines(pool: Pool, liveset: Liveset, names: list[list[str]]) -> Iterator[str]:
    raw: list[str] = []
    for name, latency in zip(LATENCIES, liveset.latencies, strict=True):
        raw += _leaf_elements((name, f"{name}_max", f"{name}_min"), (latency.last, latency.most, latency.least))
    for named, host in zip(names, liveset.hosts, strict=True):
        flags = host.live, host.master, host.access, host.corrupted, host.excluded
        yield from _wrap_in_element("host", [*named, *_leaf_elements(FLAGS, flags)])
        raw += _wrap_in_element("host_raw_data", [*named, *_host_raw_data_lines(pool, host)])
    yield from _wrap_in_element("raw_status_on_local_host", raw)
    seconds = pool.heartbeat_timeout_s, pool.file_timeout_s, pool.check_timeout_s, pool.heartbeat_watchdog_s
    timeouts = (each * 1000 for each in (*seconds, pool.file_watchdog_s))
    yield from _wrap_in_element("timeout", _leaf_elements(("T1", "T2", "T3", "Wh", "Ws"), timeouts))
    yield from _wrap_in_element(
        "warning_on_local_host", _leaf_elements(WARNINGS, (*liveset.warnings, _is_bond_degraded(pool.interface)))
    )


def _host_raw_data_lines(pool: Pool, host: HostEntry) -> Iterator[str]:
    yield from _leaf_elements(AGES, ("-1" if at is None else f"\0{at}\0" for at in host.instants))
    yield from _leaf_elements(
        ["xapi_error_string"], [escape("".join(each if " " <= each <= "~" else "?" for each in host.error), quote=False)]
    )
    yield from _leaf_elements(
        LISTS, (" ".join(uuid for node, uuid in pool.hosts if node in nodes) for nodes in map(set, host.lists))
    )


def _is_bond_degraded(interface: str) -> bool:
    """Return whether the interface is a bond of the kernel, and one of its links is down."""
    try:
        links = (NETWORK / interface / "bonding/slaves").read_text().split()
        return any((NETWORK / link / "bonding_slave/mii_status").read_text().strip() != "up" for link in links)
    except OSError:
        return False
