"""Rows of the ledger as text: every row decodes to an equal row, and any other text is refused."""

import random
from dataclasses import fields

import pytest
from gate import examples
from hypothesis import given, settings
from hypothesis import strategies as st
from support.ring_messages import ROWS, VERSIONS

from corolistener.core.model.config import ProofKind
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import Known, Ledger, Maintenance, Placed, Proven, Rows, Version
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.messages import Append
from corolistener.ids import NodeId, VmName
from corolistener.wire import ring, rows
from corolistener.wire.later import OF_ROW, OF_VM


@settings(max_examples=examples(100), deadline=None)
@given(ROWS, VERSIONS, st.randoms())
def test_a_ledger_in_any_order(change: Rows, version: Version, dice: random.Random) -> None:
    ledger = Ledger()
    ledger.apply_rows(change)
    texts = [rows.encode(row) for row in (version, *rows.rows_to_write(ledger.all_rows()))]
    assert len({text[:2] for text in texts}) == len(texts), "kind and key tell all rows apart"
    dice.shuffle(texts)
    assert rows.assemble_ledger(rows.decode(*text) for text in texts) == (version, ledger.all_rows())


@pytest.mark.parametrize(
    ("kind", "key", "text"),
    [
        ("cookie", "", "{}"),
        ("known", "1", "{}"),
        ("known", "1", "not JSON"),
        ("known", "2", '{"node":1,"boot":"b","lease_ms":1,"grace_ms":2}'),
        ("version", "x", "{}"),
        ("proven", "1", '{"node":1,"boot":"b","kind":7}'),
    ],
)
def test_what_is_no_row_is_refused(kind: str, key: str, text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        rows.decode(kind, key, text)


def test_what_a_later_version_adds_is_kept_and_passed_on() -> None:
    """A member that is not upgraded yet has the same ledger as the others, and passes it on to new members."""
    vm = Vm(VmName("a"), 1, later=OF_VM.decode((("preferred", "[2]"),)))
    proof = Proven(NodeId(2), "b", ProofKind("disk"), later=(("slot", "4"),))
    extra = Extra("reservation", "a", '{"node":3}')
    change = Rows((Placed(vm, NodeId(1), later=OF_ROW.decode((("shared", "true"),))),), proven=(proof,), extras=(extra,))
    heard = ring.decode(ring.encode(Append(Version(), change)), NodeId(1))
    assert heard == Append(Version(), change)
    ledger = Ledger()
    ledger.apply_rows(change)
    read = rows.assemble_ledger(rows.decode(*rows.encode(row)) for row in rows.rows_to_write(ledger.all_rows()))
    assert read == (Version(), ledger.all_rows())
    assert ledger.all_rows().proven[0].kind.value == "disk"
    assert ledger.proof_about(NodeId(2)) == proof, "whoever knew that kind has believed it"
    gone = Rows(extras=(Extra("reservation", "a"),))
    ledger.apply_rows(gone)
    assert not ledger.extras
    assert list(rows.keys_to_delete(gone)) == [("extra", "reservation a")]
    assert Rows.merge([change, gone]).extras == gone.extras


def test_rows_never_get_another_field() -> None:
    """An older member would lose a new field. New data goes into `later`, or is an `Extra` (core/model/later)."""
    found = {
        kind.__name__: " ".join(each.name for each in fields(kind)) for kind in (Vm, Placed, Known, Proven, Maintenance, Extra)
    }
    assert found == {
        "Vm": "name memory_kib cpus priority start_order storages together apart nodes definition uuid later",
        "Placed": "vm node generation to on frozen live tried asked later",
        "Known": "node boot lease_ms grace_ms watchdog_ms weak stop_ms later",
        "Proven": "node boot kind by later",
        "Maintenance": "node drained by incarnation later",
        "Extra": "kind key text",
    }


def test_versions_may_be_mixed() -> None:
    text = '{"node":1,"boot":"b","lease_ms":1,"grace_ms":2,"from_the_future":[{}]}'
    assert rows.decode("known", "1", text) == Known(NodeId(1), "b", 1, 2, 0)
