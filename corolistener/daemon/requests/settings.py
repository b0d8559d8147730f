"""Answers the requests about the shared settings. No answer contains a value of a setting."""

from corolistener.answers.changes import SettingsUser, SharedSettings
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.requests.changes import stage_next_settings
from corolistener.daemon.requests.operators import Operators
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.wire.control.frames import CLIENT


class SettingsRequests:
    """Handles the verbs about the shared settings."""

    def __init__(self, operators: Operators) -> None:
        self._operators = operators
        self._node = operators.node

    @verb("settings-status", CLIENT, cached=True)
    async def _handle_settings_status(self, request: Request) -> SharedSettings:
        """Report the version of the shared settings, and how each node uses them."""
        return self._shared_settings_status()

    @verb("settings-change")
    async def _handle_settings_change(self, request: Request, text: str, base: str | None = None) -> SharedSettings:
        """Replace the shared settings on all nodes by the TOML `text`. With `base`, the SHA-256 of the edited file (empty
        if there was no file), the answer is the refusal `conflict` unless that version is still in force."""
        current = self._node.core.shared_settings_reports()[0]
        if base not in (None, current.sha256):
            why = f"version {current.version} of the shared settings has replaced the edited version"
            raise RequestRefused("conflict", f"{why}; repeat the change")
        await self._operators.change_settings(await stage_next_settings(self._node, text, current), current)
        return self._shared_settings_status()

    def _shared_settings_status(self) -> SharedSettings:
        current, reports = self._node.core.shared_settings_reports()
        nodes: list[SettingsUser] = []
        for node in self._node.status()["nodes"]:
            report = reports.get(NodeId(node["id"]))
            nodes.append(
                {
                    "id": node["id"],
                    "name": node["name"],
                    "member": node["member"],
                    "current": report.uses.id == current if report else None,
                    "overrides": list(report.uses.overrides) if report else [],
                    "restart": list(report.uses.restart) if report else [],
                    "why": report.why if report else "",
                }
            )
        return {"version": current.version, "nodes": nodes}
