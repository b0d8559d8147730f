"""Skips a computation if its inputs have not changed.

If a step reads a value that its key lacks, its decision waits for the next unrelated change. To add an input, add a field to
the key, and a story in which only that value changes. Give the story `repeats=20`, so that the simulator repeats skipped passes
with empty memos. The story must fail if the field is a constant.
"""

from dataclasses import dataclass


@dataclass(slots=True)
class Memo:
    """Stores the inputs of a computation's last run, to detect changes. The inputs must not be modified in place.

    Several inputs form a NamedTuple. A journal restores it as a plain tuple, so only compare `inputs`.
    """

    inputs: object = None

    def update_if_changed(self, inputs: object) -> bool:
        """Return whether the inputs differ from those of the last call. The caller must then do the work."""
        if inputs == self.inputs:
            return False
        self.inputs = inputs
        return True

    def clear(self) -> None:
        """Make the next call of `update_if_changed` return True."""
        self.inputs = None


@dataclass(slots=True)
class LastSeen(Memo):
    """A memo that is state, and no cache: each change sends a message or starts a timer, so `clear` changes the behaviour."""
