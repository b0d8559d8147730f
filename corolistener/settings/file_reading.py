"""Reads a node's own file or the shared settings, with the checks that concern one file alone."""

from pathlib import Path
from typing import Any

from corolistener.effects.peer.settings_files import shared_settings_path
from corolistener.errors import ConfigError
from corolistener.settings import shared
from corolistener.settings.reader import Known, Reading
from corolistener.settings.shared import Inherited
from corolistener.settings.types import JOINED, LOCAL, key_types_of


class FileReading(Reading):
    """Extends the generic reader with corolistener's rules for [database], for fence agents and for the shared settings."""

    @staticmethod
    def from_shared_text(text: bytes, path: str, known: Known) -> "FileReading":
        """Read a text of shared settings."""
        reading = FileReading(path, known)
        reading.parse_toml(shared.uncomment_newer_keys(text))
        reading.check_agents()
        for key, line in reading.line_numbers_by_key().items():
            if key in known.keys_with_traits(LOCAL):
                reading.add_error(line, f"{key} cannot be shared: set it in the own file of each node")
        return reading

    def _read_table(self, name: str, table: dict[str, Any]) -> None:
        """Read one table, with the special rules for [database] and `vms.shared_storage`. Without `directory`, [database] only
        marks the database as replicated, and may hold any keys."""
        if name == "database" and "directory" not in table:
            known = key_types_of(self.known.tables[name])
            if key := next((each for each in table if each not in known), None):
                self.add_warning(self.line_number(name, key), f"unknown key {key[:60]!r} in [database] is ignored")
            table = {key: value for key, value in table.items() if key in known}
        super()._read_table(name, table)
        if name == "vms" and (storages := self.given[name].get("shared_storage")):
            for entry in filter(JOINED.search, self.build_table(name).shared_storage):
                self.add_warning(storages.line, f"vms.shared_storage: {entry!r} is one path; put each path in its own quotes")

    def read_shared(self, offered: bytes | None) -> Inherited:
        """Add the shared settings. A user who may not read them gets only the node's own file, which has the paths."""
        path = str(shared_settings_path(Path(self.path)))
        text = offered or b""
        try:
            text = shared.read_installed(path) if offered is None and not self.problems else text
        except ConfigError as error:
            self.problems.append(error)
        except OSError as error:
            if not isinstance(error, PermissionError):
                self.problems.append(ConfigError(path, 0, error.strerror or str(error)))
        if not text:
            return Inherited(path)
        read, name = (text, path) if offered is None else (shared.HEAD.sub(b"", text, 1), shared.NAME)
        own_agents = len(self.elements["fencing.agent"])
        keys, overridden = self.inherit_values(self.from_shared_text(read, name, self.known))
        return Inherited(
            path, shared.version_and_checksum(text), keys, overridden, len(self.elements["fencing.agent"]) - own_agents
        )

    def check_agents(self) -> None:
        """Reject a fence agent that serves several nodes but has no option that identifies the target node.

        Such an agent could switch off the wrong node, and the cluster would then wrongly believe that the lost node is off.
        """
        for position, agent in enumerate(self.elements["fencing.agent"]):
            nodes, options = (agent[key].value if key in agent else () for key in ("nodes", "options"))
            if isinstance(nodes, tuple) and len(nodes) > 1 and not names_a_node(options):
                line = self.line_number("fencing", "agent", str(position), "options")
                why = f"fencing.agent: {len(nodes)} nodes, but no option with {{node}} or {{name}} identifies the target node"
                self.add_error(line, why)


def names_a_node(options: object) -> bool:
    """Whether one of the agent's options names the node to switch off."""
    return isinstance(options, tuple) and any("{node}" in value or "{name}" in value for _, value in options)
