"""The journals of a daemon that breaks again and again."""

from pathlib import Path
from types import SimpleNamespace

from corolistener.daemon.node import journal_file


def test_a_crash_loop_keeps_the_first_journal_and_the_newest_ones(tmp_path: Path) -> None:
    earlier = [tmp_path / f"journal-aborted-2000010{day}T000000" for day in range(1, 10)]
    asked = tmp_path / "journal-asked-20000101T000000"
    for path in (*earlier, asked):
        path.touch()
    saved = Path(journal_file.save_before_abort(SimpleNamespace(dump_lines=lambda secrets: ["step"]), str(tmp_path)))
    assert set(tmp_path.iterdir()) == {asked, earlier[0], *earlier[-4:], saved}
