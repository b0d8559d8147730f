"""The belongings of the VMs on one simulated machine (`vms state`), and the copies on its disk."""

from collections import defaultdict
from dataclasses import dataclass, replace

from corolistener.core.protocol.actions import ClearLeftovers, RestoreFiles, RestoreRecords, SaveCopy, StoreReceipt
from corolistener.core.protocol.events import TPM_KEPT, Outcome, Result


@dataclass(frozen=True, slots=True)
class Kept:
    """`tpm`: when the guest wrote this state, or 0 for blank state. `snapshots`: when each snapshot was taken."""

    tpm: int = 0
    snapshots: frozenset[int] = frozenset()

    def checksum(self, uuid: str) -> str:
        """Return a name from which `from_checksum` reads the content."""
        return " ".join([uuid, *map(str, (self.tpm, *sorted(self.snapshots)))])

    @staticmethod
    def from_checksum(checksum: str) -> "Kept":
        numbers = [int(each) for each in checksum.split()[1:]]
        return Kept(numbers[0], frozenset(numbers[1:])) if numbers else Kept()


class LocalBelongings:
    """Everything here survives a power loss. `files` has what libvirt keeps, by UUID."""

    def __init__(self) -> None:
        self.files = defaultdict[str, Kept](Kept)
        self.copies: set[str] = set()
        self.receipts: dict[str, dict[str, int]] = {}
        """By UUID, the series and the generation."""

    def perform_action(self, action: SaveCopy | RestoreFiles | StoreReceipt | RestoreRecords | ClearLeftovers) -> Outcome:
        """Carry out an action at once."""
        if isinstance(action, ClearLeftovers) and action.forgotten:
            return Outcome(Result.DONE)  # files are kept by UUID here, so a namesake cannot get them
        uuid = action.vm.uuid
        here = self.files[uuid]
        match action:
            case ClearLeftovers():
                self.receipts.pop(uuid, None)
                del self.files[uuid]
            case SaveCopy():
                self.receipts.pop(uuid, None)
                base = Kept.from_checksum(action.base)
                snapshots = here.snapshots | base.snapshots if action.handed_over else here.snapshots
                checksum = Kept(here.tpm or base.tpm, snapshots).checksum(uuid)
                self.copies.add(checksum)
                return Outcome(Result.DONE, facts=(("sha256", checksum),))
            case StoreReceipt():
                self.receipts[uuid] = {action.series: action.generation}
            case RestoreFiles() if here.tpm and not action.must_replace_files(self.receipts.get(uuid, {}).get(action.series)):
                pass
            case _ if action.sha256 not in self.copies:
                return Outcome(Result.FAILED, "the copy of its state cannot be fetched")
            case RestoreFiles():
                self.files[uuid] = replace(here, tpm=Kept.from_checksum(action.sha256).tpm)
            case RestoreRecords():
                self.files[uuid] = replace(here, snapshots=here.snapshots | Kept.from_checksum(action.sha256).snapshots)
        if isinstance(action, RestoreFiles) and action.outdated:
            self.receipts[uuid] = {action.series: action.generation}
        return Outcome(Result.DONE)

    def hand_over_snapshots(self, uuid: str, checksum: str) -> bool:
        """Remove the records before a migration. Return False if the copy lacks one."""
        self.receipts.pop(uuid, None)
        if uuid not in self.files:
            return True
        if self.files[uuid].snapshots - Kept.from_checksum(checksum).snapshots:
            return False
        self.files[uuid] = Kept(self.files[uuid].tpm)
        return True

    def send_tpm_state(self, uuid: str, target: "LocalBelongings") -> None:
        """Carry the TPM state with a live migration."""
        if uuid in self.files:
            target.files[uuid] = replace(target.files[uuid], tpm=self.files[uuid].tpm)

    def finish_migration(self, uuid: str, deletes: bool) -> Outcome:
        """Return the outcome of a completed migration. `deletes` plays a libvirt before 8.9."""
        if deletes:
            self.files.pop(uuid, None)
        return Outcome(Result.DONE, facts=(TPM_KEPT,) if uuid in self.files else ())
