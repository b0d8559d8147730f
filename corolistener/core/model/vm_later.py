"""What the cluster knows about a VM besides the fields of the first release. wire/later converts it to its stored form."""

from dataclasses import dataclass
from typing import NamedTuple

from corolistener.core.model.later import AsWritten
from corolistener.core.model.ties import Tie
from corolistener.ids import NodeId

Need = Tie | str
"""A tie, or the name by which a node reports that it lacks something (`Capacity.lacks`)."""


class Needs(NamedTuple):
    """What a VM requires from a node, besides capacity and shared storage.

    - `resources`: the names of what each node examines, such as `bridge vmbr0`, even of kinds that this release does not know.
    - `volumes`: the paths of the volumes that must be active. Only with `[vms] activation` does a VM have any.
    - `mirrors`: the mirrors of which the node must have a current copy. core/mirrors/mirror_state has the answer.
    - `copied`: True while the copies of the VM's firmware variables and TPM state are current. The plain ties of these kinds
      then do not count. They stay in the row, and count again after a report without `copied`.
    """

    resources: frozenset[str] = frozenset()
    volumes: frozenset[str] = frozenset()
    mirrors: frozenset[str] = frozenset()
    ties: frozenset[Tie] = frozenset()
    copied: bool = False


class Losses(NamedTuple):
    """What a VM may lose on another node, and runs without.

    - `media`: the paths of media outside the shared storage.
    - `consoles`: the addresses on which its consoles listen.
    - `overruled`: the tie of a hold after `vm start --force`, so that the master does not tie the VM again before it has left.
    - `unknown`: what only a later release knows.
    """

    media: frozenset[str] = frozenset()
    consoles: frozenset[str] = frozenset()
    overruled: frozenset[Tie] = frozenset()
    unknown: frozenset[str] = frozenset()


class Origin(NamedTuple):
    """The node on which the VM last had an instance (core/model/origin).

    - `definition`: the beginning of the checksum of the definition that this origin is about.
    - `disks`: the fingerprint of the disks in the newest definition on `node`; '' if an operator allows any disks.
    """

    node: NodeId
    definition: str
    disks: str


class Prefer(NamedTuple):
    """The preferences in the VM's definition (core/model/preferences). `scores` are sorted by node."""

    scores: tuple[tuple[NodeId, int], ...] = ()
    failback: bool = False


@dataclass(frozen=True, slots=True)
class Copy:
    """The newest copy of the VM's belongings that a majority has stored.

    - `node`: the node whose own files are at least as new as the copy. Any other node has only leftovers.
    - `moving`: True if that node may have removed the records from libvirt, for a live migration.
    """

    sha256: str
    node: NodeId
    moving: bool = False


@dataclass(frozen=True, slots=True)
class VmLater:
    """The type of `Vm.later`. None means that nothing is stored. Set fields with `later.with_fields`, not with `replace`.

    - `cpu`: the CPU of the running instance, as `MODEL -DISABLED +REQUIRED ...`. Only a live migration requires it: with
      libvirt's `host-model`, a fresh start uses the CPU model of the new node.
    - `host_cpu`: if the running instance has its host's own processor, the features that it has disabled.
    - `disks`: the fingerprint of the definition's disks, as a hypervisor reports it. `origin.with_origin_at` turns it into an
      origin.
    - `copy`: only the master writes it; no report changes it.
    - `addresses`: where the VM witness pings the VM.
    - `boot_wait_s`: see core/model/boot_wait.
    """

    needs: Needs | None = None
    cpu: frozenset[str] = frozenset()
    host_cpu: frozenset[str] | None = None
    loses: Losses | None = None
    prefer: Prefer = Prefer()
    origin: Origin | None = None
    disks: str | None = None
    copy: Copy | None = None
    addresses: tuple[str, ...] | None = None
    boot_wait_s: int | None = None
    written: AsWritten = AsWritten()

    def __bool__(self) -> bool:
        """False if nothing is stored, as in the reports of the first release."""
        return self.needs is not None or (self is not NOTHING and self != NOTHING)


NOTHING = VmLater()
NO_NEEDS = Needs()
NO_LOSSES = Losses()
