"""Torn, large and damaged files never take the place of a good copy."""

import os
import random
from dataclasses import replace
from unittest.mock import Mock
from xml.etree import ElementTree

import pytest
from hypothesis import example, given
from support.odd_names import file_names

from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import RestoreFiles, SaveCopy
from corolistener.effects.vm.belongings import archive, local_files
from corolistener.effects.vm.belongings.kinds import KINDS, Place, belonging_places
from corolistener.effects.vm.copies.operations import VmFiles
from corolistener.effects.vm.copies.store import KEPT, CopyStore
from corolistener.errors import EffectError
from corolistener.wire.pull import COPY_MOST

VM = Vm("win", 1024, uuid="u")
TPM = next(kind for kind in KINDS if kind.name == "tpm")
SNAPSHOT = next(kind for kind in KINDS if kind.name == "snapshot")


def blob(content):
    return bytes(6) + (10 + len(content)).to_bytes(4, "big") + content


@pytest.fixture
def state(tmp_path):
    path = tmp_path / "tpm2/tpm2-00.permall"
    path.parent.mkdir()
    path.write_bytes(blob(b"key"))
    return path


@pytest.fixture
def aside():
    return []


@pytest.fixture
def files(tmp_path, state, aside):
    store = CopyStore(tmp_path / "copies", lambda uuid: "")
    return VmFiles(store, VM.uuid, {TPM: Place(str(state.parent))}, aside.append)


def save(files, base=""):
    return files.save_copy(SaveCopy(1, VM, base, False, False), active=True)


@pytest.mark.parametrize("length", [0, 8, 12])
def test_a_torn_file_is_not_copied_and_is_replaced_before_a_start(files, state, length):
    good = save(files)
    state.write_bytes(blob(b"new")[:length])
    assert save(files, good) == good
    files.restore_files(RestoreFiles(1, VM, good, False, 1))
    assert state.read_bytes() == blob(b"key")


def test_the_copy_is_never_newer_than_the_disk(files, state, monkeypatch):
    on_disk = {}

    def sync_before_the_guests_next_write(path):
        if path == state:
            on_disk[state.name] = state.read_bytes()
            state.write_bytes(blob(b"new"))

    monkeypatch.setattr(local_files.files, "sync_file_and_entry", sync_before_the_guests_next_write)
    assert archive.unpack(files.store.read_copy(VM.uuid, save(files))) == {"tpm": on_disk}


def test_newer_state_stays_on_the_node_that_made_the_copy(files, state):
    older = save(files)
    state.write_bytes(blob(b"new"))
    files.restore_files(RestoreFiles(1, VM, older, False, 1))
    assert state.read_bytes() == blob(b"new")


def test_replaced_state_that_no_copy_has_is_put_aside(files, state, aside):
    copy = save(files)
    state.write_bytes(blob(b"other"))
    files.restore_files(RestoreFiles(1, VM, copy, True, 1))
    assert state.read_bytes() == blob(b"key")
    assert archive.unpack(aside[0].read_bytes()) == {"tpm": {state.name: blob(b"other")}}


def test_state_beyond_the_limit_is_refused(files, state):
    state.write_bytes(blob(random.Random(1).randbytes(COPY_MOST)))
    with pytest.raises(EffectError, match="larger than"):
        save(files)


def test_a_damaged_copy_is_not_put_in_place(files, state, tmp_path):
    copy = save(files)
    next(tmp_path.rglob("*.tar.gz")).write_bytes(b"damaged")
    with pytest.raises(OSError, match="damaged"):
        files.restore_files(RestoreFiles(1, VM, copy, True, 1))
    assert state.read_bytes() == blob(b"key")


@pytest.mark.parametrize(("generation", "content"), [(4, b"new"), (5, b"new"), (6, b"key")])
def test_a_receipt_keeps_the_state_until_the_vm_can_have_run_elsewhere(files, state, generation, content):
    copy = save(files)
    files.store_receipt(4)
    state.write_bytes(blob(b"new"))
    files.restore_files(RestoreFiles(1, VM, copy, True, generation))
    assert state.read_bytes() == blob(content)


@pytest.mark.parametrize(("series", "content"), [('"8.1.5"', b"new"), ('"8.1.9"', b"key"), ("", b"key")])
def test_a_receipt_counts_only_in_its_series(files, state, series, content):
    copy = save(files)
    files.store_receipt(4, '"8.1.5"')
    state.write_bytes(blob(b"new"))
    files.restore_files(RestoreFiles(1, VM, copy, True, 4, series))
    assert state.read_bytes() == blob(content)


def test_a_receipt_reaches_the_disk_after_the_state(files, state, monkeypatch):
    synced = set()

    def fsync(descriptor):
        if files.store.read_receipt_generation(VM.uuid) is None:
            synced.add(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(os, "fsync", fsync)
    files.store_receipt(4)
    assert {state.stat().st_ino, state.parent.stat().st_ino} <= synced


def test_newer_copies_do_not_displace_the_one_that_the_ledger_names(tmp_path):
    named = ""
    store = CopyStore(tmp_path, lambda uuid: named)
    named = store.store_copy(VM.uuid, b"named")
    os.utime(next(tmp_path.rglob("*.tar.gz")), (0, 0))
    for number in range(KEPT + 1):
        store.store_copy(VM.uuid, b"offer %d" % number)
    assert store.verify_and_touch(VM.uuid, named)
    assert len(store.read_all_copies(VM.uuid)) == KEPT + 1


@pytest.mark.parametrize(("content", "used", "stays"), [(b"key", False, False), (b"key", True, True), (b"own", False, True)])
def test_only_an_unused_copy_of_a_forgotten_vm_is_removed(files, state, monkeypatch, tmp_path, content, used, stays):
    monkeypatch.setattr(local_files, "LIBVIRT", str(tmp_path))
    save(files)
    state.write_bytes(blob(content))
    files.remove_copied_files(lambda: {str(state.parent)} if used else set())
    assert state.exists() is stays


def test_a_vm_that_has_left_loses_no_state_that_no_copy_has(files, state, aside, monkeypatch, tmp_path):
    monkeypatch.setattr(local_files, "LIBVIRT", str(tmp_path))
    save(files)
    state.write_bytes(blob(b"new"))
    files.remove_belongings(None)
    assert not state.exists()
    assert [archive.unpack(each.read_bytes()) for each in aside] == [{"tpm": {state.name: blob(b"new")}}]


def test_state_that_a_user_has_linked_elsewhere_is_not_removed(files, state, monkeypatch, tmp_path):
    monkeypatch.setattr(local_files, "LIBVIRT", str(tmp_path))
    (tmp_path / "link").symlink_to(state.parent)
    replace(files, places={TPM: Place(str(tmp_path / "link"))}).remove_belongings(None)
    assert state.exists()


def test_a_migration_deletes_no_record_that_the_copy_lacks(files, tmp_path):
    files = replace(files, places={SNAPSHOT: Place(str(tmp_path), suffix=".xml")})
    domain = Mock()
    older = save(files)
    (tmp_path / "first.xml").write_text("<domainsnapshot/>")
    with pytest.raises(EffectError, match="not copied"):
        files.hand_over_records(older, domain)
    assert not domain.mock_calls
    files.hand_over_records(save(files), domain)
    domain.snapshotLookupByName.assert_called_once_with("first")


def test_a_restore_is_not_repeated_over_what_the_guest_has_written_since(files, state):
    restore = RestoreFiles(1, VM, save(files), True, 2)
    files.restore_files(restore)
    state.write_bytes(blob(b"new"))
    files.restore_files(restore)
    assert state.read_bytes() == blob(b"new")
    save(files)
    assert files.store.read_receipt_generation(VM.uuid) is None


@given(file_names)
@example("TMP-before the update")
def test_a_record_of_any_name_is_copied_but_not_its_temporary_file(tmp_path_factory, name):
    directory = tmp_path_factory.mktemp("records")
    (directory / f"{name}.xml").write_bytes(b"whole")
    (directory / f"{name}.xml.new").write_bytes(b"half")
    places = belonging_places(ElementTree.fromstring("<domain><name>db</name></domain>"))
    found = {kind.name: local_files.read_intact_files(kind, replace(place, directory=str(directory))) for kind, place in places}
    record = {f"{name}.xml": b"whole"}
    assert archive.unpack(archive.pack(found)) == {"snapshot": record, "checkpoint": record}


def test_a_varstore_counts_as_the_variables():
    top = ElementTree.fromstring("<domain><os firmware='efi'><loader type='rom'/><varstore path='/a/db.json'/></os></domain>")
    assert [(kind.name, place.path) for kind, place in belonging_places(top) if kind.need] == [("nvram", "/a/db.json")]
