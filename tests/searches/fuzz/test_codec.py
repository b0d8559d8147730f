"""Valid frames and packets with any bytes in any place."""

from gate import examples
from hypothesis import given, settings
from hypothesis import strategies as st

from .codec import SEEDS, holds
from .model import WRONG, written


@settings(max_examples=examples(500), deadline=None)
@given(st.sampled_from(SEEDS) | st.sampled_from(SEEDS[-3:]), st.integers(0, 80), st.integers(0, 4), st.binary(max_size=8))
def test_changed_bytes_give_values_or_documented_errors(seed: bytes, at: int, removed: int, added: bytes) -> None:
    holds(seed[:at] + added + seed[at + removed :])


def test_a_message_with_any_value_in_any_field() -> None:
    for field in ("send", "data", "node", "\ud800"):
        for value in WRONG:
            holds(written({"send": 7, "data": "YQ==", field: value}))
