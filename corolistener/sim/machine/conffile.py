"""corosync.conf on a virtual disk. Changes to the file (the `config` lane) use the production code in confchange/apply."""

import hashlib
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from corolistener.confchange import apply, reading
from corolistener.core.model.config import Cluster, ConfigId
from corolistener.core.protocol.actions import InstallConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.coroconf.successor import validate_successor
from corolistener.errors import ConfigError, EffectError
from corolistener.ids import NodeId
from corolistener.sim.corosync.votequorum import FileRead, parse_corosync_conf

PATH = Path("/etc/corosync/corosync.conf")


@lru_cache(maxsize=512)
def parse_cluster(text: bytes) -> Cluster:
    """Return the cached result of `reading.parse_cluster`. The cache helps because most simulated nodes have the same file."""
    return reading.parse_cluster(text, str(PATH))


@lru_cache(maxsize=512)
def parse_for_corosync(text: bytes) -> FileRead:
    """Return the values that corosync reads from this file."""
    return parse_corosync_conf(text, str(PATH))


@dataclass(slots=True)
class Disk:
    """A simulated disk with corosync.conf and the saved older versions of that file.

    - `full`: True if writes fail.
    - `refused`: True if corosync on this node would reject every new corosync.conf.
    """

    text: bytes
    old: dict[int, bytes] = field(default_factory=dict)
    full: bool = False
    refused: bool = False

    @property
    def path(self) -> Path:
        return PATH

    def load(self) -> tuple[Cluster, bytes]:
        """Return corosync.conf both parsed and as raw bytes. Raises ConfigError."""
        return parse_cluster(self.text), self.text

    def read_saved_version(self, version: int) -> bytes:
        """Return a saved older version of corosync.conf. Raises ConfigError if that version was not saved."""
        if version not in self.old:
            raise ConfigError(f"{PATH}.{version}", 0, "no such version is kept here")
        return self.old[version]

    def install(self, config: ConfigId, text: bytes, me: NodeId) -> tuple[tuple[str, str], ...]:
        """Install `text` as corosync.conf.

        Raises ConfigError if `text` is not a valid successor of the current file, and EffectError if the disk is full.
        """
        if hashlib.sha256(text).hexdigest() != config.sha256:
            raise ConfigError(str(PATH), 0, f"the text received is not that of version {config}")
        if text == self.text:
            return (("present", "already"),)
        facts = validate_successor(self.text, text, me, str(PATH))
        if facts.config_version != config.version:
            raise ConfigError(str(PATH), 0, f"the text received has version {facts.config_version}")
        self._require_free_space("install")
        self.old[parse_cluster(self.text).id.version] = self.text
        self.text = text
        return ()

    def restore_previous(self, config: ConfigId, previous: ConfigId) -> tuple[tuple[str, str], ...]:
        """Roll corosync.conf back from `config` to the saved version `previous`. Raises ConfigError or EffectError."""
        found = parse_cluster(self.text).id
        if found != config:
            return (("found", str(found)),)
        text = self.read_saved_version(previous.version)
        self._require_free_space("withdraw")
        self.text = text
        return ()

    def _require_free_space(self, action: str) -> None:
        if self.full:
            raise EffectError(action, f"{PATH}: No space left on device")


def execute_action(disk: Disk, me: NodeId, action: apply.ConfigAction) -> Outcome:
    """Execute an action on corosync.conf (the `config` lane) immediately."""
    if disk.refused and isinstance(action, InstallConfig):
        return Outcome(Result.REFUSED, "corosync would not start with this file here: no such key")
    try:
        return apply.perform_config_action(disk, me, action)
    except ConfigError as error:
        return Outcome(Result.FAILED, str(error))
    except EffectError as error:
        return Outcome(Result.FAILED, error.why)
