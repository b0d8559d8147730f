"""Avoids work whose inputs have not changed."""

from dataclasses import dataclass


@dataclass(slots=True)
class Memo:
    """The inputs for which a piece of work was last done. They must be values that are not changed in place."""

    inputs: object = None

    def changed(self, *inputs: object) -> bool:
        """Return whether the inputs differ from those of the last call. The caller must then do the work."""
        if inputs == self.inputs:
            return False
        self.inputs = inputs
        return True

    def clear(self) -> None:
        """Make the next call of `changed` return True."""
        self.inputs = None
