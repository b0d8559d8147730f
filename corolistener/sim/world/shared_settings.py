"""Simulates the nodes' files of the shared settings, and the port over which they fetch a version."""

from dataclasses import dataclass, field, replace
from functools import partial

from corolistener.core.model.config import NO_SETTINGS, Config, ConfigId, SharedUse
from corolistener.core.protocol.actions import InstallSettings, StageSettings, TicketedAction
from corolistener.core.protocol.events import Configured, Outcome, Result, SettingsAsked
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import NodeId
from corolistener.sim.world.nodes import Daemon, Nodes

TAKES_MS = (20, 2, 400)


@dataclass(slots=True)
class Files:
    """One node's disk. `fault` is '', or 'rejects' (no version is valid here), 'closed' (its port), or 'slow'."""

    installed: ConfigId = NO_SETTINGS
    stored: set[ConfigId] = field(default_factory=set)
    fault: str = ""


class SharedSettings:
    """The versions that operators have made. A version sets durations of `Timing`."""

    def __init__(self, world: Nodes) -> None:
        self.world = world
        self.files = {node: Files() for node in world.machines}
        self.values: dict[ConfigId, dict[str, int]] = {NO_SETTINGS: {}}
        self.installed: dict[int, ConfigId] = {}

    def create_version(self, node: NodeId, version: int, values: dict[str, int]) -> ConfigId:
        """Store a new version on this node. It has the values of the node's present version, and `values`."""
        config = ConfigId(version, f"text-{len(self.values)}")
        self.values[config] = self.values[self.files[node].installed] | values
        self.files[node].stored.add(config)
        return config

    def request_change(self, node: NodeId, values: dict[str, int]) -> None:
        """Play `settings set` on this node."""
        base = self.files[node].installed
        self.world.requests += 1
        self.world.post_event(
            node, SettingsAsked(self.world.requests, self.create_version(node, base.version + 1, values), base)
        )

    def apply_installed_version(self, config: Config) -> Config:
        """Return a daemon's settings with the version that its node has installed."""
        installed = self.files[config.me].installed
        return replace(config, shared=SharedUse(installed), timing=replace(config.timing, **self.values[installed]))

    def begin_action(self, daemon: Daemon, action: TicketedAction, finish: Finish) -> Cancel:
        """Begin an action of the lane `settings`."""
        assert isinstance(action, StageSettings | InstallSettings)
        daemon.count_down_to_crash()
        self.world.tell(daemon.machine.id, action)
        slow = self.files[daemon.machine.id].fault == "slow"
        takes_ms = 5000 if slow else self.world.chance.draw_between(*TAKES_MS)
        self.world.heap.after(takes_ms, lambda: daemon.run_in_daemon(partial(self._finish_action, daemon, action, finish)))
        return lambda: None

    def _finish_action(self, daemon: Daemon, action: StageSettings | InstallSettings, finish: Finish) -> None:
        node = daemon.machine.id
        config = action.config
        files = self.files[node]
        if config not in files.stored and not any(self._can_serve_version(each, node, config) for each in action.sources):
            finish(Outcome(Result.FAILED, "it cannot be fetched"))
            return
        if files.fault == "rejects":
            finish(Outcome(Result.FAILED, "it is not valid here"))
            return
        files.stored.add(config)
        if isinstance(action, InstallSettings):
            first = self.installed.setdefault(config.version, config)
            assert first == config or self.world.named, f"version {config.version} of the settings has two texts"
            files.installed = config
            daemon.config = self.apply_installed_version(
                replace(daemon.config, cluster=daemon.pump.core.config_file_states().own)
            )
            daemon.pump.post_event(Configured(daemon.config))
        finish(Outcome(Result.DONE))

    def _can_serve_version(self, source: NodeId, node: NodeId, config: ConfigId) -> bool:
        daemon = self.world.daemons.get(source)
        files = self.files[source]
        reached = daemon is not None and daemon.responsive and self.world.totem.can_reach(node, source)
        return reached and config in files.stored and files.fault != "closed"
