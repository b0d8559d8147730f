"""The data that the package `vms` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.configuration.scope import ConfigurationScope
from corolistener.core.vms.instances import Instances
from corolistener.core.vms.local_state import Belongings, Isolation, Leaving, LostLocks, Storages, Volumes
from corolistener.core.vms.watchdog_state import Watchdog


@dataclass(slots=True, kw_only=True)
class VmsScope(ConfigurationScope):
    """The data that `vms` can access: `ConfigurationScope`, plus this node's instances, storage, watchdog and leave."""

    instances: Instances = field(default_factory=Instances)
    storages: Storages = field(default_factory=Storages)
    watchdog: Watchdog = field(default_factory=Watchdog)
    isolation: Isolation = field(default_factory=Isolation)
    departure: Leaving = field(default_factory=Leaving)
    volumes: Volumes = field(default_factory=Volumes)
    locks: LostLocks = field(default_factory=LostLocks)
    belongings: Belongings = field(default_factory=Belongings)
