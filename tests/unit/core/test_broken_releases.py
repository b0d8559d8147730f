"""After an invariant violation, a node retries releasing the master's duties until it succeeds: other nodes rely on that."""

from corolistener.core.broken import RELEASE_AGAIN_MS
from corolistener.core.protocol.actions import KillService, ReleaseLock
from corolistener.core.protocol.events import Finished, Outcome, Result, TimePassed
from corolistener.ids import Instant

from .test_invariants import NOW, acting_master


def test_a_kill_that_fails_is_repeated() -> None:
    core = acting_master()
    core.step(TimePassed(), NOW)
    (kill,) = [each for each in core.enter_broken_mode() if isinstance(each, KillService)]
    core.step(Finished(kill.ticket, Outcome(Result.FAILED, "process 17 is still there")), NOW)
    again = Instant(NOW + RELEASE_AGAIN_MS)
    assert core.next_deadline() is not None
    assert not [each for each in core.step(TimePassed(), Instant(again - 1)) if isinstance(each, KillService)]
    (second,) = [each for each in core.step(TimePassed(), again) if isinstance(each, KillService | ReleaseLock)]
    assert second.ticket != kill.ticket
    core.step(Finished(second.ticket, Outcome(Result.DONE)), again)
    later = Instant(again + 10 * RELEASE_AGAIN_MS)
    assert not [each for each in core.step(TimePassed(), later) if isinstance(each, KillService)]
