"""Notices that a value has changed, for rules that send a message or start a timer at each change."""

from dataclasses import dataclass


@dataclass(slots=True)
class LastSeen:
    """The value of the last look. It must not be modified in place. A journal restores a NamedTuple as a plain tuple."""

    value: object = None

    def update_if_changed(self, value: object) -> bool:
        """Return whether the value differs from that of the last call."""
        if value == self.value:
            return False
        self.value = value
        return True

    def clear(self) -> None:
        """Make the next call of `update_if_changed` return True."""
        self.value = None
