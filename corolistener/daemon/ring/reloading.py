"""Makes corosync read corosync.conf again, or changes the version that it runs. All calls block, and raise CsError."""

import contextlib
import time
from collections.abc import Callable, Sequence

from corolistener.corosync import cfg, cmap
from corolistener.corosync.errors import TryAgain
from corolistener.errors import EffectError
from corolistener.host.resolver import find_unresolvable_names

AGAIN_S = 0.01
RELOAD_S = 20.0
RELOAD_AGAIN_S = 2.0
RENUMBERED_S = 1.0


def renumber_running_version(old: int, new: int) -> None:
    with cfg.Cfg() as handle, cmap.Cmap() as values:
        key = f"runtime.members.{handle.local_get()}.config_version"
        if values.get(key) == old:
            values.set("totem.config_version", new, cmap.Type.UINT64)
            _poll_until(lambda: values.get(key) == new, RENUMBERED_S)


def _is_version_run_by_all(values: cmap.Cmap, version: int) -> bool:
    """Return whether corosync uses this configuration version on every node of the ring."""
    members = [key.removesuffix("status") for key in values.keys("runtime.members.") if key.endswith(".status")]
    return all(values.get(f"{each}config_version") == version for each in members if values.get(f"{each}status") == "joined")


def reload_until_version_runs(version: int, names: Sequence[str]) -> None:
    """Ask corosync to reload its configuration, and retry until corosync uses the configuration version `version`.

    The running version is the only reliable sign of success. A reload request can be lost during a ring change. Also, if
    corosync fails to read the file, the reload status stays "in progress" forever. Both problems were seen with corosync 3.1.7.
    """
    until = time.monotonic() + RELOAD_S
    with cfg.Cfg() as handle, cmap.Cmap() as values:
        key = f"runtime.members.{handle.local_get()}.config_version"
        if _is_version_run_by_all(values, version):
            return
        if lost := find_unresolvable_names(names):
            why = f"the resolver does not find {', '.join(lost)}, and corosync would hang on all nodes during the lookup"
            raise EffectError("reload", f"{why}: add the names to /etc/hosts, or use IP addresses in corosync.conf")
        while time.monotonic() < until:
            with contextlib.suppress(TryAgain):
                handle.reload_config()
                if _poll_until(lambda: values.get(key) == version, RELOAD_AGAIN_S):
                    return
            time.sleep(AGAIN_S)
        raise EffectError("reload", f"corosync still runs version {values.get(key)!r}, not {version}; its log says why")


def reload_once() -> None:
    with cfg.Cfg() as handle:
        handle.reload_config()


def _poll_until(condition: Callable[[], bool], seconds: float) -> bool:
    until = time.monotonic() + seconds
    while not (true := condition()) and time.monotonic() < until:
        time.sleep(AGAIN_S)
    return true
