"""What an operator wants of a VM, until that has happened (safety rule 50). core/ledger/wishes keeps it in the VM's row."""

from enum import Enum
from typing import NamedTuple


class Goal(Enum):
    """The values are stored in the ledger."""

    RUN = "run"
    """Resume or wake the guest, and boot it again if it has ended."""
    STOP = "stop"
    RESTART = "restart"


class Wish(NamedTuple):
    """An operator's last command about a VM.

    - `force`: True if the guest gets no time to shut down.
    - `labelled`: False if the instance may have had no label at the time of the command.
    - `shutdown_ms`: the guest's time to shut down, if that is longer than the setting.
    """

    goal: Goal
    force: bool = False
    labelled: bool = True
    shutdown_ms: int = 0

    @property
    def ends(self) -> bool:
        """True if the present instance must end."""
        return self.goal is not Goal.RUN

    def applies_to_instance(self, label: int, asked: bool) -> bool:
        """Return whether the wish is about an instance with this generation label. A user's later start has none.

        `asked`: its shutdown has begun. A revert, and a reboot on Xen, lose the label but call nothing off.
        """
        return bool(label) or asked or not self.labelled


class TermWish(NamedTuple):
    """A wish as a row stores it, with the ledger's term in which it counts."""

    wish: Wish
    seq: int
    term: int
    opener: str
