"""One short run of lab.database.faults, with Debian's PostgreSQL."""

from random import Random

from lab.database import faults


def test_no_acknowledged_row_is_lost_and_there_are_never_two_primaries(machine_can: None) -> None:
    """With this seed, the killed server is the primary."""
    faults.play(["server killed", "all lose power"], Random(42))
