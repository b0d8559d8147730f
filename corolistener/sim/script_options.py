"""Parses the cluster options of the story command `nodes`."""

from collections.abc import Mapping, Sequence
from dataclasses import fields

from corolistener.core.model.config import OnTakeover, Serving, Timing
from corolistener.sim.votequorum import read_quorum
from corolistener.sim.world import Options


def cluster_options(count: str, words: Sequence[str], named: Mapping[str, str]) -> Options:
    """Return the options for `count` nodes. `named` holds the arguments of the form name=value. Raises ValueError."""
    timing = {name: int(value) for name, value in named.items() if name.endswith("_ms")}
    if unknown := sorted(timing.keys() - {each.name for each in fields(Timing)}):
        raise ValueError(f"no timing value named {unknown[0]!r}")
    options = Options(
        timing=Timing(**timing),
        on_takeover=OnTakeover.KEEP if "keep" in words else OnTakeover.SWAP,
        database="database" in words,
        two_node="two_node" in words,
        quorum=read_quorum(words),
        serving=Serving(promotes="postgresql" in words, relocates="manager" in words),
    )
    if options.quorum.votes and len(options.quorum.votes) != int(count):
        raise ValueError(f"{count} nodes need as many votes: votes=1,1,...")
    if "no-cloud" in words:
        options.cloud = None
    return options
