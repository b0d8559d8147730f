"""Tests the definition store on a real disk: files are complete, correctly named, and readable only by root."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from corolistener.core.protocol.actions import KeepDefinitions, ReadDefinition
from corolistener.core.protocol.events import DefinitionsListed, Outcome, Result
from corolistener.core.protocol.messages import Definition
from corolistener.effects.ledger.definitions import KEPT, Definitions, checksum
from corolistener.errors import EffectError
from corolistener.ids import Ticket, VmName
from effects.conffiles import mount_small
from effects.conftest import in_mounts_of_its_own, root

WEB = VmName("web")
T = Ticket(1)


def keep(shelf: Definitions, text: bytes, name: VmName = WEB, definition: str = "") -> Outcome:
    return asyncio.run(shelf.perform(KeepDefinitions(T, (Definition(name, definition or checksum(text), text),))))


def read(shelf: Definitions, definition: str, name: VmName = WEB) -> bytes:
    return asyncio.run(shelf.perform(ReadDefinition(T, name, definition))).text


def test_what_was_kept_is_there_for_the_next_process(tmp_path: Path) -> None:
    shelf = Definitions(tmp_path / "state" / "definitions")
    assert asyncio.run(shelf.recall()) == DefinitionsListed()
    texts = [b"<domain/>", b"<domain type='kvm'/>"]
    names = [WEB, VmName("../etc/passwd"), VmName("."), VmName("größe 1")]
    assert {keep(shelf, text, name).result for text in texts for name in names} == {Result.DONE}
    again = Definitions(tmp_path / "state" / "definitions")
    assert set(asyncio.run(again.recall()).definitions) == {(name, checksum(text)) for text in texts for name in names}
    assert [read(again, checksum(text), name) for text in texts for name in names] == [t for t in texts for _ in names]
    assert [path.name for path in tmp_path.iterdir()] == ["state"]


def test_only_root_reads_it(tmp_path: Path) -> None:
    keep(Definitions(tmp_path / "definitions"), b"<domain/>")
    assert {path.stat().st_mode & 0o077 for path in (tmp_path / "definitions").rglob("*")} == {0}


def test_a_text_under_anothers_name_is_refused(tmp_path: Path) -> None:
    shelf = Definitions(tmp_path / "definitions")
    with pytest.raises(EffectError, match="does not match the expected value"):
        keep(shelf, b"<domain/>", definition=checksum(b"other"))
    assert asyncio.run(shelf.recall()) == DefinitionsListed()


def test_what_is_missing_or_damaged_is_told(tmp_path: Path) -> None:
    shelf = Definitions(tmp_path / "definitions")
    with pytest.raises(EffectError, match="No such file"):
        read(shelf, checksum(b""))
    keep(shelf, b"<domain/>")
    next((tmp_path / "definitions").rglob("*.xml")).write_bytes(b"<domain>")
    with pytest.raises(EffectError, match="damaged"):
        read(shelf, checksum(b"<domain/>"))
    keep(shelf, b"<domain/>")
    assert read(shelf, checksum(b"<domain/>")) == b"<domain/>"


def test_old_ones_go_and_the_newest_stay(tmp_path: Path) -> None:
    shelf = Definitions(tmp_path / "definitions")
    texts = [f"<domain id='{number}'/>".encode() for number in range(KEPT + 5)]
    for text in texts:
        keep(shelf, text)
    assert {definition for _, definition in asyncio.run(shelf.recall()).definitions} >= {checksum(t) for t in texts[-KEPT:]}
    assert len(asyncio.run(shelf.recall()).definitions) == KEPT
    assert read(shelf, checksum(texts[-1])) == texts[-1]


@root
def test_a_full_disk_is_a_failed_effect_and_leaves_nothing(tmp_path: Path) -> None:
    disk = tmp_path / "small"
    disk.mkdir()

    def full() -> None:
        mount_small(disk, 64 * 1024)
        shelf = Definitions(disk / "definitions")
        keep(shelf, b"<domain/>")
        with contextlib.suppress(OSError), open(disk / "fill", "ab", buffering=0) as fill:
            for _ in range(100):
                fill.write(bytes(4096))
        with pytest.raises(EffectError, match="No space left"):
            keep(shelf, b"<domain>" + b"x" * 20_000 + b"</domain>")
        assert asyncio.run(shelf.recall()) == DefinitionsListed(((WEB, checksum(b"<domain/>")),))
        assert not list(disk.rglob("*.new"))

    in_mounts_of_its_own(full)


def test_a_link_in_place_of_a_definition_is_not_followed(tmp_path: Path) -> None:
    """A symbolic link is rejected even if the checksum matches, because it may point to a foreign file or a secret."""
    text = b"<domain/>"
    path = tmp_path / "vm-web" / f"{checksum(text)}.xml"
    path.parent.mkdir()
    (tmp_path / "elsewhere").write_bytes(text)
    path.symlink_to(tmp_path / "elsewhere")
    with pytest.raises(EffectError, match="symbolic links"):
        Definitions(tmp_path).text(VmName("web"), checksum(text))


def test_a_name_that_is_too_long_for_a_file_is_kept_under_a_name_of_its_own(tmp_path: Path) -> None:
    """One character of a VM's name may take nine bytes when encoded, and a file name is limited to 255 bytes."""
    names = [VmName("仮想機械" * 9), VmName("仮想機械" * 9 + "二"), VmName("x" * 255), VmName("~" * 255), VmName("仮" * 85)]
    shelf = Definitions(tmp_path / "definitions")
    for name in names:
        assert keep(shelf, name.encode(), name).result is Result.DONE
    again = Definitions(tmp_path / "definitions")
    assert set(asyncio.run(again.recall()).definitions) == {(name, checksum(name.encode())) for name in names}
    assert [read(again, checksum(name.encode()), name) for name in names] == [name.encode() for name in names]


def test_the_definition_that_the_ledger_names_is_never_an_old_one(tmp_path: Path) -> None:
    """A VM's definition changes every night and then reverts. The original file is not rewritten, but must not be pruned."""
    shelf = Definitions(tmp_path / "definitions")
    keep(shelf, b"<domain/>")
    for night in range(2 * KEPT):
        keep(shelf, b"<domain>%d</domain>" % night)
        shelf.use([(WEB, checksum(b"<domain/>"))])
        assert read(shelf, checksum(b"<domain/>")) == b"<domain/>"
