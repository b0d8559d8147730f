"""Simulates nodes whose cluster-wide settings differ."""

from typing import Any

from corolistener.core.model.config import EvictionPolicy, OnShutdown, ProofKind

Said = tuple[tuple[str, str], ...]
USUAL: Said = (("version", "1"),)


def vm_config_arguments(said: Said) -> dict[str, Any]:
    """Convert the fencing and shutdown settings into keyword arguments for the core's configuration class `VmConfig`."""
    given = dict(said)
    vms = dict[str, Any]()
    if "fencing.proofs" in given:
        vms["proofs"] = tuple(map(ProofKind, given["fencing.proofs"].split("+")))
    if "vms.on_shutdown" in given:
        vms["on_shutdown"] = OnShutdown(given["vms.on_shutdown"])
    if "fencing.disallowed" in given:
        vms["disallowed"] = EvictionPolicy(given["fencing.disallowed"])
    return vms
