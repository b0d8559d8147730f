"""Story commands for mirrored disks.

vms mirrors [mirror-link] [resync=3s] [verify-days=1] n1 and n2 have a volume group; a day has ten minutes mirror n1 create web
a mirror vm create a on n1 mirrors=web a guest that writes to it fault mirror-cut n1 sim/faults/mirrors has the other faults
mirrors shows what the copies really are
"""

from corolistener.core.model import mirrors
from corolistener.core.model.mirrors import Disk
from corolistener.ids import NodeId
from corolistener.sim.drbd.resource import Resource
from corolistener.sim.faults.mirrors import run_mirror_command
from corolistener.sim.runs.script_vms import VmVerbs


class MirrorVerbs(VmVerbs):
    """The commands of `Teller` that concern mirrors."""

    def do_mirror(self, name: str, verb: str, mirror: str, *words: str) -> None:
        """`mirror n1 VERB NAME [size=1G] [with=n2] [from=IMAGE] [of=n2] [degraded]`

        VERB is create, filled, grow, remove, repair, discard, offline, verify or cancel-verify.
        """
        if self.world is None:
            raise ValueError("a story begins with `nodes`")
        run_mirror_command(self.world, NodeId(int(name.removeprefix("n"))), [verb, mirror, *words])

    def do_mirrors(self) -> None:
        """Show each mirror's row, and what its copies really are."""
        lines = []
        for row in mirrors.rows_of(self.vm_world.newest()).values():
            resource = self.vm_world.mirrors.resources.get(row.id)
            counting = f"only n{row.sole} counts" if row.sole else "both count"
            copies = "; ".join(f"n{node} {_describe_copy(resource, node)}" for node in row.hosts)
            lines.append(f"{row.name}: {row.stage.value}, {counting}; {copies}")
        self.extra.extend(lines or ["there is no mirror"])


def _describe_copy(resource: Resource | None, node: NodeId) -> str:
    if resource is None or resource.devices[node].volume is None:
        return "has no volume"
    device = resource.devices[node]
    size = device.backing.device_size
    if device.disk is Disk.DISKLESS and device.peer is not None and device.peer.attached:
        size = device.peer.backing.device_size
    words = [f"{size >> 30}G", device.disk.value, device.link.value]
    if device.primary:
        words.append("primary")
    if device.primary and device.frozen:
        words.append("frozen")
    if resource.acknowledged & ~device.backing.data:
        words.append("lacks-writes")
    return " ".join(words)
