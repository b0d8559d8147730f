"""The health reports that members send to each other: the master's duties, and each member's devices and ring links."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from corolistener.core.model import need_texts
from corolistener.core.model.findings import Findings
from corolistener.core.model.later import OpenEnum
from corolistener.core.model.vm import Network, Vm
from corolistener.ids import NeedsId, NodeId, VmName

SLOW_DISK = "the heartbeat disk"
"""Its name among the slow storages."""
WHY_MOST = 200
"""Maximum length, in characters, of a reason that is sent to the members."""


class Condition(OpenEnum):
    """The observed state of one duty of the master."""

    OK = "ok"
    WAITING = "waiting"
    """The duty is not started, because a former master may still have it."""
    STARTING = "starting"
    FAILED = "failed"
    UNWATCHED = "unwatched"
    """The duty was started, but its hook does not report whether it works."""


@dataclass(frozen=True, slots=True)
class DutyHealth:
    """One duty of the master. `failures`: how often it has failed recently. `why`: the reason for the state, if known."""

    duty: str
    condition: Condition
    why: str = ""
    failures: int = 0


@dataclass(frozen=True, slots=True)
class StorageFailure:
    """A shared storage that has failed on one node, or a disk or port of one VM there.

    - `hangs`: True if calls do not return, so that writes may be pending.
    - `vm`: the VM whose device has failed. `storage` then describes the device.
    - `lies_on`: the device's storage, if only a new instance of that VM can write again. Otherwise the failure is only shown.
    """

    storage: str
    why: str
    hangs: bool = False
    vm: VmName = VmName("")
    lies_on: str = ""

    def strands_vm(self, vm: Vm) -> bool:
        """Return whether this failure keeps the VM from working on the node."""
        return self.storage in vm.storages or (self.vm == vm.name and bool(self.lies_on))


@dataclass(frozen=True, slots=True)
class Health:
    """The health report of one member.

    - `gave_up`: True if the member is unable to be master only because a duty has failed repeatedly.
    - `uplinks`: the network devices that do not reach the network, each with the reason.
    - `links`: the ring links that are down although another link to that node works, as (node, link number).
    - `failed`: the duties that this master is repairing, each with the reason.
    - `storages`: the shared storages that have failed on the member.
    - `slow`: the shared storages that answer slowly, and the heartbeat disk if its beats are overdue.
    - `full`: the shared storages that are nearly full.
    - `fencing`: True if the member is about to have itself fenced (core/vms/self_fencing).
    - `state_disk`: why the member cannot write to its state directory (core/ledger/state_disk), or ''.
    - `database`: True if the member's ledger says that the cluster has a database (core/mastership/database_hosts).
    - `server`: True if the member's settings name a PostgreSQL server.
    - `examined`: the needs of VMs that the member's capacity answers for (core/model/needs).
    - `findings`: the result of the member's self-check; None before the first.
    - `tried`: the definitions that the member's capacity answers for; '' if the member makes no trial starts.
    - `lacks_watchdog`: True if the member offers no capacity because its required watchdog is missing.
    - `wired`, `cardless`: a hypervisor's bridges that lead to a card, and its other bridges.
    """

    gave_up: bool = False
    uplinks: tuple[tuple[str, str], ...] = ()
    links: tuple[tuple[NodeId, int], ...] = ()
    failed: tuple[tuple[str, str], ...] = ()
    storages: tuple[StorageFailure, ...] = ()
    fencing: bool = False
    state_disk: str = ""
    database: bool = False
    server: bool = False
    slow: tuple[str, ...] = ()
    examined: NeedsId = NeedsId("")
    full: tuple[str, ...] = ()
    findings: Findings | None = None
    tried: NeedsId = NeedsId("")
    lacks_watchdog: bool = False
    wired: tuple[str, ...] = ()
    cardless: tuple[str, ...] = ()


def needs_behind_devices(devices: Collection[str], networks: Iterable[Network]) -> dict[str, str]:
    """Return the needs of VMs (core/model/needs) that lead to one of these devices, each with that device.

    One card of a network is enough, because libvirt chooses a card without regard to its carrier.
    """
    if not devices:
        return {}
    named = {need: device for device in devices for need in need_texts.resources_for_device(device)}
    return named | {each.need: device for each in networks for device in each.devices if device in devices}
