"""Story commands about the settings."""

from dataclasses import replace

from corolistener.ids import NodeId
from corolistener.settings.words import parse_milliseconds
from corolistener.sim.world import serving
from corolistener.sim.world.world import World


class SettingsVerbs:
    """The commands of `Teller` (sim/runs/script) that change or show the shared settings."""

    @property
    def w(self) -> World:
        raise NotImplementedError

    extra: list[str]

    def do_share(self, name: str, *words: str) -> None:
        """Change the shared settings at this node. The words set durations, as in lease_ms=9000."""
        pairs = (word.partition("=") for word in words)
        self.w.shared.request_change(_parse_node(name), {key: parse_milliseconds(value, bare="ms") for key, _, value in pairs})

    def do_shared_file(self, name: str, version: str) -> None:
        """Give a node that is off a file of shared settings, as `init` does."""
        self.w.shared.files[_parse_node(name)].installed = self.w.shared.create_version(_parse_node(name), int(version), {})

    def do_shared_fault(self, name: str, fault: str) -> None:
        """Make a node `rejects` every version, be `slow`, have its port `closed`, or `none` of these."""
        if fault not in ("rejects", "slow", "closed", "none"):
            raise ValueError(f"expected rejects, slow, closed or none, found {fault!r}")
        self.w.shared.files[_parse_node(name)].fault = fault

    def do_shared(self) -> None:
        """Show the version that each node has installed."""
        self.extra.append("shared " + " ".join(f"n{node}={each.installed}" for node, each in self.w.shared.files.items()))

    def do_database_server(self, name: str, state: str) -> None:
        """Put [database] into the settings of a node, or take it out: `database-server n2 on|off`."""
        node = _parse_node(name)
        has = state == "on"
        self.w.machines[node].postgresql = has
        serving.set_service_config(self.w, node, replace(self.w.options.serving, promotes=has))


def _parse_node(name: str) -> NodeId:
    return NodeId(int(name.removeprefix("n")))
