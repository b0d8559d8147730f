"""A stand-in for the programs of DRBD 8.4, with one resource. It obeys harmful orders, as DRBD does."""

import re
from pathlib import Path

from corolistener.effects.mirror.tools import mirror_error

MAGIC = b"DRBD"


class Drbd:
    """The states have DRBD's names. `disk` is None without a device, and `peer_disk` without a connection.

    - `stored`: the state in which the disk attaches. `generation`: the line of `drbdmeta get-gi`.
    - `stored_size`: the size in the metadata.
    - `net`: the configuration of the last `connect`.
    """

    def __init__(self, lvm):
        self.lvm = lvm
        self.name = "mirror-web"
        self.minor = 7400
        self.stored = None
        self.stored_size = 0
        self.generation = "A1:00:00:00:1:1:0:0:0:0:0"
        self.is_open = False
        self.peer_size = 1 << 40
        self.handler_calls = 0
        self.down()

    def down(self):
        self.disk = None
        self.role = "Secondary"
        self.suspended = "no"
        self.pending = 0
        self.size = 0
        self.connection = "StandAlone"
        self.replication = "Established"
        self.peer_disk = None
        self.peer_role = "Secondary"
        self.net = ""
        self.lvm.held.clear()

    def meet(self, peer_disk):
        self.connection = "Connected"
        self.peer_disk = peer_disk

    def lose_disk(self):
        self.stored = self.disk
        self.disk = "Diskless"
        self.lvm.held.clear()

    def listing(self):
        if self.disk is None:
            return "exists -\n"
        name = f"name:{self.name}"
        return f"""exists resource {name} role:{self.role} suspended:{self.suspended}
exists connection {name} connection:{self.connection} role:{self.peer_role}
exists device {name} minor:{self.minor} disk:{self.disk} size:{self.size >> 10} upper-pending:{self.pending}
exists peer-device {name} replication:{self.replication if self.peer_disk else "Off"} peer-disk:{self.peer_disk}
exists -
"""

    def setup(self, verb, *words):
        match verb:
            case "events2":
                return self.listing()
            case "down":
                self._demote()
                self.down()
            case "resize":
                self.size = min(int(words[1].removeprefix("--size=").removesuffix("K")) << 10, self.peer_size)
                self.stored_size = self.size
                if "--assume-clean" not in words:
                    self.replication = "SyncSource"
            case "suspend-io":
                self.suspended = "user"
            case "resume-io" if self.suspended != "no":
                self.suspended = "no"
                self.pending = 0
        return ""

    def meta(self, minor, version, path, place, verb, line="", force=""):
        assert path == "/dev/vg0/mirror-web.meta"
        if verb == "show-gi" and self.stored_size:
            return f"last agreed size: {self.stored_size >> 10} KB ({self.stored_size // 512} sectors)\n"
        if verb == "show-gi":
            return "zero size device -- never seen peer yet?\n"
        fields = self.generation.split(":")
        for index, each in enumerate(line.split(":")):
            fields[index] = each or fields[index]
        self.generation = ":".join(fields)
        return self.generation

    def adm(self, stdin, verb, _, file, *words):
        text = stdin if file == "-" else Path(file).read_text()
        match [verb, *words[:-1]]:
            case ["create-md", "--force"]:
                self.lvm.write(MAGIC + self.lvm.data("mirror-web.meta")[len(MAGIC) :], "mirror-web.meta")
                self.stored = "Inconsistent"
                self.stored_size = 0
            case ["new-resource"]:
                assert self.disk is None
            case ["new-minor"]:
                self.disk = "Diskless"
            case ["attach"]:
                assert self.disk == "Diskless"
                self.disk = self.stored
                self.size = int(re.search(r" size (\d+)K", text)[1]) << 10
                self.stored_size = self.size
                self.lvm.held.update(re.findall(r'disk "/dev/vg0/(.*)"', text))
            case ["connect"]:
                assert self.connection == "StandAlone"
                self.connection = "Connecting"
                self.net = text
            case ["disconnect", *force]:
                self._disconnect(force)
            case ["new-current-uuid", "--clear-bitmap"]:
                self.disk = "UpToDate"
                self.peer_disk = "UpToDate"
            case ["primary", *force]:
                self._promote(force)
            case ["secondary"]:
                self._demote()
            case other:
                raise AssertionError(f"no step may run drbdadm {other}")
        return ""

    def _disconnect(self, force):
        if self.peer_disk and not force:
            self.disk = "Outdated"
        if self.connection != "StandAlone" and self.suspended == "fencing":
            self.handler_calls += 1
        self.connection = "StandAlone"
        self.peer_disk = None

    def _promote(self, force):
        if not force and self.disk not in ("UpToDate", "Consistent"):
            raise mirror_error("Need access to UpToDate data")
        self.role = "Primary"
        self.disk = "UpToDate"

    def _demote(self):
        if self.is_open:
            raise mirror_error("Device is held open by someone")
        self.role = "Secondary"
