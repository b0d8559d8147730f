"""Gives most runs of high seeds the settings that we ship. Their equipment still varies: watchdogs, agents, disks and votes."""

from collections.abc import Sequence
from dataclasses import replace

from corolistener.core.model.config import DiskConfig, OnTakeover, Timing
from corolistener.coroconf.rewrite import ARBITER_SYNC_MS
from corolistener.sim.world.options import Options, parse_vm_options

FIRST_SEED = 5_000_000_000
"""Lower seeds draw their settings: tests name them, and other settings would change their runs."""
DRAWN = ("hold=", "limit=", "parallel=", "proofs=", "shutdown=", "watchdog=60s", "progress")
"""The words of the story command `vms` by which runs vary a setting that is not their subject."""


def uses_default_settings(seed: int) -> bool:
    return seed >= FIRST_SEED and seed % 4 != 3


def default_vm_words(words: Sequence[str]) -> tuple[str, ...]:
    """Return the words of the story command `vms` without the drawn settings. Migrations are watched, as with QEMU."""
    if not words:
        return ()
    return (*(word for word in words if not word.startswith(DRAWN)), "progress")


def default_options(options: Options, words: Sequence[str]) -> Options:
    """Return the options without the drawn settings. `words` come from `default_vm_words`."""
    found = replace(options, timing=Timing(), on_takeover=OnTakeover.SWAP)
    if words:
        found.vms = parse_vm_options(words)
    if found.disk is not None and found.disk.arbiter:
        found.disk = DiskConfig(arbiter=True)
        found.timing = Timing(lease_ms=Timing().lease_ms + ARBITER_SYNC_MS)
    return found
