"""Names what a user has written about a removed node. The next new node may get the same id or name."""

import contextlib

from corolistener.cli.common import session
from corolistener.cli.common.parser import complain
from corolistener.effects.fencing.agents import agent_levels
from corolistener.errors import CorolistenerError
from corolistener.text import vm_text


def warn_of_stale_references(config: str | None, node: int, name: str) -> None:
    """Warn after a removal, which has succeeded even if this fails."""
    with contextlib.suppress(CorolistenerError):
        if agent_levels(session.load_settings(config).agents, node, name):
            harm = "would switch the wrong machine off for its successor"
            complain(f"a fence agent still names {name}, and {harm}: remove it; see `corolistener fence agent list`")
        with session.open_reader(config) as daemon:
            vms = session.fetch_vms(daemon)["vms"]
        allowing = {vm["name"] for vm in vms if node in (vm["nodes"] or ())}
        preferring = {vm["name"] for vm in vms for each in vm.get("prefer", ()) if each["node"] == node}
        if bound := sorted(allowing | preferring):
            rules = f"the --nodes or --prefer of {vm_text.join_words(bound)}"
            complain(f"{rules} would apply to a new node with the id {node}: see `corolistener vm set --help`")
