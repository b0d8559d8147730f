"""The verdict on a migration's progress, for guests that would take too long in a story."""

import pytest

from corolistener.core.model.migration import moves
from corolistener.core.model.migration.transfer import Counters, Progress
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.wire.later import OF_ROW

MIB, GIB, TIMEOUT_MS = 1 << 20, 1 << 30, 60_000


def rounds(sizes, speed, throttle=99, every_s=1):
    """Yield the second and the counters of each look at a migration whose rounds have these sizes."""
    before, second = 0, 0
    for number, size in enumerate(sizes, 1):
        while second * speed < before + size:
            yield second, Counters(second * speed, before + size - second * speed, number, throttle)
            second += every_s
        before += size


def verdict(looks, memory=GIB):
    progress = Progress(0, 0)
    for second, counters in looks:
        progress.record_counters(counters, second * 1000)
        if why := progress.reason_to_give_up(TIMEOUT_MS, memory >> 10, second * 1000):
            return second, why
    return None


@pytest.mark.parametrize(
    "sizes",
    [
        pytest.param([4096 * GIB, 900 * GIB, 100 * GIB, GIB], id="half a day"),
        pytest.param([int(64 * GIB * 0.98**number) for number in range(150)], id="each round a little smaller"),
        pytest.param([GIB, GIB // 10, *(int(90 * GIB * 0.9**number) for number in range(40))], id="a burst near the end"),
    ],
)
def test_steady_progress_is_never_given_up(sizes):
    assert verdict(rounds(sizes, 100 * MIB, every_s=3)) is None


def test_pages_of_zeros_are_progress():
    assert verdict((second, Counters(MIB, (1000 - second) * GIB, 1)) for second in range(1000)) is None


def test_rounds_that_are_counted_before_their_end_are_progress():
    """A hypervisor may look for changed pages every few seconds, and count each look as a round."""
    looks = ((second, Counters(second * 100 * MIB, 1000 * GIB - second * 90 * MIB, 1 + second // 5)) for second in range(9000))
    assert verdict(looks) is None


@pytest.mark.parametrize("size", [MIB // 3, 8 * MIB, 100 * MIB])
@pytest.mark.parametrize("wobble", [0, 0.2])
def test_rounds_that_do_not_shrink_are_given_up(size, wobble):
    sizes = (int(size * (1 + wobble * (number % 3))) for number in range(10_000))
    second, why = verdict(rounds(sizes, MIB))
    assert why.startswith(moves.DIVERGES)
    assert 60 <= second <= 70 + 8 * size / MIB


def test_each_step_of_the_throttle_gets_its_rounds():
    looks = rounds([100 * MIB] * 99, MIB)
    second, _ = verdict((at, Counters(each.sent, each.left, each.round, min(99, each.round * 10))) for at, each in looks)
    assert second == 1197


def test_the_target_of_a_large_vm_gets_time_to_prepare():
    second, why = verdict(((second, Counters()) for second in range(999)), 512 * GIB)
    assert (second, why.startswith(moves.DIVERGES)) == (812, False)


def test_a_cancellation_belongs_to_one_move():
    row = Placed(Vm("a", 1), 1, to=2, later=OF_ROW.decode((("other", "1"),)))
    assert moves.cancellation_text(moves.with_cancellation(row, 'o"p')) == 'it was cancelled by o"p'
    assert moves.without_move_marks(moves.with_cancellation(row, "op")) == row
