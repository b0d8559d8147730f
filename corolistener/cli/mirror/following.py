"""Follows one mirror in `status`. The master grants a request before its commit, so only the status shows a result."""

import time
from collections.abc import Callable, Iterable, Iterator

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.cli.common import waiting
from corolistener.cli.common.parser import did_you_mean
from corolistener.client import Client
from corolistener.effects.mirror import names
from corolistener.errors import RequestRefused
from corolistener.text import mirror_text, vm_text

PATIENCE_S = 10.0
"""How long a trouble must last to end a command. A host tries a step four times meanwhile."""
STALL_S = 60.0
"""How long DRBD may take to connect, and a host to begin its work."""
LOG_EVERY_S = 10.0
"""Without a terminal, the pause between two lines about the same work."""
REPEAT = "repeat the command"


class Late(Exception):
    """The time of --timeout is over."""


class HostFails(RequestRefused):
    """A host keeps failing at its part."""


class Follower:
    """A command's connection to the daemon, and its last status. The methods raise RequestRefused and ClientError."""

    def __init__(self, daemon: Client, name: str, timeout_s: float = 0.0) -> None:
        self.name = name
        self.status = daemon.status()
        self.me = self.status["node"]["id"]
        self.names = vm_text.node_names(self.status["nodes"])
        self.progress = waiting.Progress()
        self.doing = "started"
        self._daemon = daemon
        self._timeout_s = timeout_s
        self._ends: float | None = None
        self._since: dict[str, float] = {}
        self._logged = ("", 0.0)

    @property
    def has_waited(self) -> bool:
        return self._ends is not None

    def node_name(self, node: int) -> str:
        return vm_text.node_name(self.names, node)

    def host_names(self, mirror: MirroredDisk) -> str:
        return " and ".join(self.node_name(each["node"]) for each in mirror["copies"])

    def is_member(self, node: int) -> bool:
        return any(each["id"] == node and each["member"] for each in self.status["nodes"])

    def refresh_status(self) -> None:
        self.status = self._daemon.status()

    def find_mirror(self) -> MirroredDisk | None:
        return next((each for each in self.status.get("mirrors", ()) if each["name"] == self.name), None)

    def require_mirror(self) -> MirroredDisk:
        mirror = self.find_mirror()
        if mirror is None:
            near = did_you_mean(self.name, [each["name"] for each in self.status.get("mirrors", ())])
            raise RequestRefused("refused", f"there is no mirror {self.name}{near or '; `corolistener mirror list` shows all'}")
        return mirror

    def require_same_mirror(self, mirror_id: str) -> MirroredDisk:
        """Return the mirror, unless it has been removed or replaced."""
        mirror = self.find_mirror()
        if mirror is None or mirror["id"] != mirror_id or mirror["stage"] == "removing":
            raise RequestRefused("failed", f"another command has removed {self.name}")
        return mirror

    def send_request(self, action: str, mirror_id: str, **wanted: object) -> None:
        self._daemon.request("mirror", {"action": action, "name": self.name, "id": mirror_id, **wanted})
        self._since.clear()

    def poll_by_name(self) -> Iterator[MirroredDisk | None]:
        """Yield what has the name now, again and again. The first poll starts the timeout. Raises Late."""
        if self._ends is None:
            self._ends = time.monotonic() + self._timeout_s
        while True:
            self.refresh_status()
            yield self.find_mirror()
            if self.has_persisted("quorum", not self.status["quorate"], STALL_S):
                raise RequestRefused("failed", f"this host has lost the quorum; when it is back, {REPEAT}")
            if time.monotonic() >= self._ends:
                raise Late
            time.sleep(waiting.POLL_S)

    def poll_mirror(self, mirror_id: str) -> Iterator[MirroredDisk]:
        """Like `poll_by_name`, for a mirror that must stay."""
        for _ in self.poll_by_name():
            yield self.require_same_mirror(mirror_id)

    def await_commit(self, shows_change: Callable[[MirroredDisk], bool]) -> MirroredDisk:
        """Wait for the commit of a granted change."""
        for mirror in self.poll_by_name():
            shown = mirror is not None and shows_change(mirror)
            if mirror is not None and shown and mirror["committed"]:
                break
            self.check_stored(shown)
        return self.require_mirror()

    def check_stored(self, shown: bool) -> None:
        """Give up on a change that does not appear in the ledger, or is not committed."""
        if self.has_persisted("lost", not shown):
            raise RequestRefused("failed", f"the request about {self.name} was lost or overtaken; {REPEAT}")
        if self.has_persisted("uncommitted", shown, STALL_S):
            why = f"the change of {self.name} is not stored by a majority, but may still take effect"
            raise RequestRefused("failed", f"{why}; see `corolistener status`, then {REPEAT}")

    def has_persisted(self, trouble: str, present: bool, limit_s: float | None = None) -> bool:
        """Return whether a trouble has been present at each call for `limit_s`, by default PATIENCE_S."""
        if not present:
            self._since.pop(trouble, None)
            return False
        now = time.monotonic()
        return now - self._since.setdefault(trouble, now) >= (limit_s or PATIENCE_S)

    def check_hosts(self, copies: Iterable[MirrorCopy]) -> None:
        """Give up if one of these hosts is lost or keeps failing. An error stays in the status during a long retry."""
        for copy in copies:
            host = self.node_name(copy["node"])
            if self.has_persisted(f"away {host}", not self.is_member(copy["node"])):
                raise RequestRefused("failed", f"{self.name} waits for {host}, which is no member; when it is back, {REPEAT}")
            if self.has_persisted(f"fails {host}", bool(copy["step"]) and copy["percent"] is None):
                raise HostFails("failed", self.describe_failed_step(self.name, copy))

    def describe_failed_step(self, name: str, copy: MirrorCopy) -> str:
        return f"{self.node_name(copy['node'])} cannot {copy['step']} its copy of {name}: {copy['why']}"

    def check_link(self, mirror: MirroredDisk) -> None:
        """Give up if both copies exist, and stay apart."""
        apart = all(each["state"] != "missing" and not each["connected"] for each in mirror["copies"])
        if self.has_persisted("apart", apart, STALL_S):
            addresses = " and ".join(each["address"] for each in mirror["copies"])
            remedy = f"allow TCP port {names.tcp_port(mirror['slot'])} between {addresses}"
            raise HostFails("failed", f"the copies of {self.name} do not connect: {remedy}")

    def check_pair(self, mirror: MirroredDisk) -> None:
        """Give up on work that needs both disks and their link."""
        self.check_hosts(mirror["copies"])
        for copy in mirror["copies"]:
            self._check_disk(copy)
            self._check_apart(mirror, copy)
        self.check_link(mirror)
        idle = all(each["connected"] and not _is_working(each) for each in mirror["copies"])
        if self.has_persisted("idle", idle, STALL_S):
            raise RequestRefused("failed", f"{self.name} makes no progress; `corolistener status` shows what it waits for")

    def check_alone(self, copy: MirrorCopy) -> None:
        """Give up on work that needs only this copy."""
        self.check_hosts([copy])
        self._check_disk(copy)
        if self.has_persisted("idle", not _is_working(copy), STALL_S):
            raise RequestRefused("failed", f"{self.name} makes no progress; `corolistener status` shows what it waits for")

    def _check_disk(self, copy: MirrorCopy) -> None:
        host = self.node_name(copy["node"])
        if copy["unreadable"]:
            why = f"{self.describe_unreadable(self.name, copy)}, so the other copy is left as it is"
            raise RequestRefused("failed", f"{why}; {mirror_text.unreadable_advice(self.name, host)}")
        if self.has_persisted(f"disk {host}", copy["state"] == "failed"):
            remedy = f"see `dmesg` there, mend the disk, and run `corolistener mirror repair {self.name}`"
            if copy["frozen"]:
                remedy += f"; if the disk works, migrate the other VMs off {host}, and reset it"
            raise RequestRefused("failed", f"the disk of {self.name} on {host} fails: {remedy}")

    def describe_unreadable(self, name: str, copy: MirrorCopy) -> str:
        return mirror_text.describe_unreadable(self.node_name(copy["node"]), name, mirror_text.unreadable_runs(copy))

    def _check_apart(self, mirror: MirroredDisk, copy: MirrorCopy) -> None:
        host = self.node_name(copy["node"])
        if not self.has_persisted(f"kept {host}", bool(copy["apart"]) and not copy["connected"]):
            return
        if copy["apart"] == "offline":
            raise RequestRefused("failed", f"the copy of {self.name} on {host} stays offline; see `corolistener status`")
        raise RequestRefused(
            "failed", f"the resyncs of {self.name} keep breaking; {mirror_text.link_test_advice(mirror, self.names)}"
        )

    def show_slowest(self, work: str, mirror: MirroredDisk) -> None:
        working = [each for each in mirror["copies"] if each["percent"] is not None]
        slowest = min(working or mirror["copies"], key=lambda each: each["percent"] or 0)
        self.show_progress(work, slowest["percent"], slowest["left_s"])

    def show_progress(self, work: str, percent: int | None = None, left_s: int | None = None) -> None:
        """Show the progress. A terminal's bar has the percentage already."""
        left = "" if left_s is None else f", {mirror_text.format_time_left(left_s)}"
        self.doing = work if percent is None else f"{work}: {percent} %{left}"
        logged, at = self._logged
        if waiting.can_redraw():
            self.progress.show(waiting.Seen(work + left, None, None if percent is None else percent / 100))
        elif work != logged or time.monotonic() >= at + LOG_EVERY_S:
            self._logged = (work, time.monotonic())
            self.progress.show(waiting.Seen(self.doing))


def _is_working(copy: MirrorCopy) -> bool:
    return copy["resyncing"] or copy["percent"] is not None or copy["read_percent"] is not None


def copy_on(mirror: MirroredDisk, node: int) -> MirrorCopy:
    """Return a host's copy. Raises RequestRefused if another host has replaced it."""
    for copy in mirror["copies"]:
        if copy["node"] == node:
            return copy
    raise RequestRefused("failed", f"{mirror['name']} has other hosts now; see `corolistener mirror list`")
