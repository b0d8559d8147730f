"""Texts that only look like numbers, or have thousands of digits, are refused with a message in other programs' input."""

from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.common import run_directory, session
from corolistener.core.protocol.actions import Answer
from corolistener.daemon.process.sdnotify import Notifier
from corolistener.daemon.requests.operators import Operators
from corolistener.effects.ledger.rollback import decode_marks
from corolistener.effects.service.lockfiles import LONGEST, _read_lock_owner
from corolistener.errors import ConfigError, RequestRefused
from corolistener.settings import schema, types
from corolistener.settings.types import Kind
from corolistener.wire import rows, values

DIGITS = "9" * 5000
HUGE = int("f" * 5000, 16)
ODD = (
    HUGE,
    -HUGE,
    10**400,
    float("inf"),
    float("nan"),
    "²",
    "١٢",
    DIGITS,
    "\ud800",
    "a\0b",
    [HUGE],
    {"a": HUGE},
    [],
    {},
    None,
    True,
)
KINDS = sorted(name for name, value in vars(types).items() if isinstance(value, Kind))
MADE = {"seconds": types.seconds_between(0, 60), "whole": types.integer_between(0, 60), "words": types.one_of("a", "b")}


@pytest.mark.parametrize("name", [*KINDS, *MADE])
@pytest.mark.parametrize("value", ODD, ids=range(len(ODD)))
def test_a_setting_of_any_kind_is_accepted_or_refused(name: str, value: Any) -> None:
    kind: Kind = MADE.get(name) or getattr(types, name)
    with suppress(ValueError, OverflowError):
        kind.accept(value)


@pytest.mark.parametrize(
    "value", [DIGITS, "0x" + "f" * 5000, f"[{DIGITS}]", "[0x" + "f" * 5000 + "]", "inf", "nan", "1e999", "[" * 3000]
)
@pytest.mark.parametrize("key", ["fencing.grace_ms", "fencing.start_grace_s", "cloud.address", "vms.storages"])
def test_settings_with_absurd_numbers_are_refused_in_words(tmp_path: Path, key: str, value: str) -> None:
    table, _, name = key.partition(".")
    path = tmp_path / "corolistener.toml"
    path.write_text(f"[{table}]\n{name} = {value}\n")
    path.chmod(0o600)
    with pytest.raises(ConfigError) as found:
        schema.load(str(path))
    assert str(found.value).isprintable()
    with pytest.raises(ConfigError):
        schema.load_to_run(str(path))


def test_the_run_directory_is_asked_of_any_file(tmp_path: Path) -> None:
    path = tmp_path / "corolistener.toml"
    path.write_text(f'x = {DIGITS}\n[paths]\nrun = """/run/x"""\n')
    with pytest.raises(ConfigError, match="not TOML"):
        run_directory.read_from_settings(str(path))


@pytest.mark.parametrize("text", [DIGITS, f"[{DIGITS}]", '{"!": "Quorum", "votes": ' + DIGITS + "}", "NaN", "[" * 100_000, "²"])
def test_a_line_of_a_journal_is_a_value_or_refused(text: str) -> None:
    with suppress(ConfigError):
        values.load_line(text, "journal", 1)


@pytest.mark.parametrize("text", [DIGITS, f"[{DIGITS}, 1, 2]", "[1e999, 0, 0]", "NaN"])
def test_a_row_of_the_ledger_is_refused(text: str) -> None:
    with pytest.raises(ValueError):
        rows.decode("version", "", text)
    with suppress(ValueError, TypeError):
        decode_marks(text)


@pytest.mark.parametrize("content", [DIGITS[:LONGEST], "[" * LONGEST, '{"node": ' + "9" * 400 + "}", "\ud800", "{}"])
def test_a_lock_file_with_anything_in_it_is_nobodys(tmp_path: Path, content: str) -> None:
    path = tmp_path / "lock"
    path.write_bytes(content.encode("utf-8", "surrogatepass"))
    assert _read_lock_owner(str(path)) is None


@pytest.mark.parametrize("number", ["²", "١٢", DIGITS])
def test_systemds_numbers(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, number: str) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    monkeypatch.setenv("WATCHDOG_USEC", number)
    try:
        assert Notifier().watchdog_s is None
    finally:
        monkeypatch.delenv("WATCHDOG_USEC")


def test_a_node_called_by_thousands_of_digits_is_looked_for_by_name() -> None:
    assert session.match_node(DIGITS, [(7, DIGITS), (9, "n9")]) == 7
    with pytest.raises(RequestRefused, match="there is no node"):
        session.match_node(DIGITS, [(7, "n7"), (9, "n9")])


class Answered:
    """The part of a node that Operators need to receive an answer."""

    answered: Any = None


@pytest.mark.parametrize("why", ["²", "12", "no space left on device"])
def test_the_words_of_another_node_stay_words(why: str) -> None:
    told: list[dict[str, Any]] = []
    node: Any = Answered()
    operators = Operators(node, None)
    operators._waiting[1] = (None, told.append)  # type: ignore[assignment]
    fields = (("stage", "not-stored"), ("node", "2"), ("members", "3"), ("why", why))
    node.answered(Answer(1, False, "ok", fields))
    assert told == [{"code": "not-stored", "node": 2, "members": 3, "why": why}]
