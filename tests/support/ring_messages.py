"""Hypothesis strategies for all messages between daemons, and for the ledger."""

from typing import Any

from hypothesis import strategies as st

from corolistener.core.model import edits, reports
from corolistener.core.model.config import ConfigId, NodeEntry, ProofKind, SharedUse
from corolistener.core.model.later import Extra
from corolistener.core.model.mirrors import CopyState, MirrorHost
from corolistener.core.model.rows import Known, Maintenance, Panic, Placed, Proven, Rows, Version
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.xapi import HostStage
from corolistener.core.protocol import messages, mirrors, requests
from corolistener.core.protocol.drill import DrillEcho, DrillOrder, DrillStep
from corolistener.ids import NodeId, VmName

_ids = st.integers(0, 2**32 - 1).map(NodeId)
_text = st.text(max_size=40)
_counts = st.integers(0, 2**63 - 1)
_rings = st.builds(RingId, _counts, _ids)
_epochs = st.builds(Epoch, _counts, _counts)
_configs = st.builds(ConfigId, _counts, _text)
_entries = st.builds(NodeEntry, _ids, _text, _text, _counts, st.none() | st.booleans())
_nodes = st.lists(_ids, max_size=5).map(tuple)
_bytes = st.binary(max_size=200)
_few_ids = st.integers(1, 5).map(NodeId)
_names = st.sampled_from(["web", "db", "mail", "über"]).map(VmName)
_words = st.frozensets(_text, max_size=3)
_vms = st.builds(
    Vm,
    _names,
    _counts,
    _counts,
    st.integers(-100, 100),
    _counts,
    _words,
    _words,
    _words,
    st.none() | st.frozensets(_few_ids, max_size=3),
    _text,
)
_drills = st.builds(DrillOrder, _ids, _text, st.sampled_from(DrillStep), _text)
_capacities = st.builds(Capacity, _ids, _counts, _counts, _words, st.integers(0, 100), _counts, st.none() | _counts)
VERSIONS = st.builds(Version, _counts, _counts, _counts, _text)


def _unique(rows: st.SearchStrategy[Any], key: Any) -> st.SearchStrategy[Any]:
    return st.lists(rows, max_size=4, unique_by=key).map(tuple)


ROWS = st.builds(
    Rows,
    placed=_unique(
        st.builds(Placed, _vms, _few_ids, _counts, st.just(NodeId(0)) | _few_ids, st.booleans(), _text, st.booleans(), _nodes),
        lambda row: row.vm.name,
    ),
    known=_unique(st.builds(Known, _few_ids, _text, _counts, _counts, _counts), lambda row: row.node),
    proven=_unique(st.builds(Proven, _few_ids, _text, st.sampled_from(ProofKind), _text), lambda row: row.node),
    forgotten=_unique(_names, None),
    voided=_unique(_few_ids, None),
    panic=st.none() | st.builds(Panic, _text, _text, _text),
    calm=st.booleans(),
    maintenance=_unique(st.builds(Maintenance, _few_ids, st.booleans(), _text, _text), lambda row: row.node),
    extras=_unique(st.builds(Extra, _text, _names, _text), lambda row: (row.kind, row.key)),
    recalled=_unique(_few_ids, None),
)
_reports = st.builds(reports.Report, _vms, st.none() | st.sampled_from(reports.VmState), _counts, st.booleans(), _text)
_troubles = st.builds(reports.Trouble, _names, _text, _counts)
_inventories = st.builds(
    reports.Inventory, _unique(_reports, None), _unique(_names, None), _unique(_troubles, None), st.booleans(), VERSIONS
)
_policies = st.builds(
    requests.Policy,
    st.none() | _counts,
    st.none() | _counts,
    st.none() | _words,
    st.none() | _words,
    st.none() | st.frozensets(_few_ids, max_size=3),
    st.none() | st.booleans(),
)
_orders = st.one_of(
    st.builds(requests.StartRequest, _names, _ids),
    st.builds(requests.RestartRequest, _names, st.booleans(), st.booleans()),
    st.builds(requests.StopRequest, _names, st.booleans()),
    st.builds(requests.MoveRequest, _names, _ids, st.booleans()),
    st.builds(requests.PolicyRequest, _names, _policies),
    st.builds(requests.MaintenanceRequest, _ids, st.booleans(), st.booleans(), st.booleans()),
    st.builds(requests.DrillRequest, _ids, _text, st.booleans(), _text, _text),
    st.builds(mirrors.MirrorRequest, st.sampled_from(mirrors.MirrorVerb), _text, _text, _counts, _ids, _ids, _text),
    st.builds(requests.FenceRequest, _ids),
)
_added = st.builds(edits.AddNode, _text, _ids, _text, _counts, st.none() | st.booleans())
_changes = st.one_of(
    st.builds(edits.PushText, _bytes),
    st.builds(edits.RevertTo, _counts),
    _added,
    st.builds(edits.AddNodes, st.lists(_added, max_size=4).map(tuple)),
    st.builds(edits.EditNode, _ids, st.none() | _text, st.none() | _counts, st.none() | st.booleans()),
    st.builds(edits.RemoveNode, _ids),
    st.builds(edits.SetPriorities, st.lists(st.tuples(_ids, _counts), max_size=4).map(tuple)),
    st.builds(edits.BumpVersion),
)
MESSAGES: dict[type[Any], st.SearchStrategy[Any]] = {
    messages.Hello: st.builds(
        messages.Hello,
        ring=_rings,
        members=_nodes,
        boot=_text,
        incarnation=_text,
        epoch=_epochs,
        file=_configs,
        agreed=_configs,
        nodes=st.lists(_entries, max_size=4).map(tuple),
        lease_expired=st.booleans(),
        held_resources=st.booleans(),
        disallowed=st.booleans(),
        holding=st.booleans(),
        database=st.booleans(),
        master=_ids,
        claims=_nodes,
        pending=_nodes,
        running=_counts,
        protocol=_counts,
        ledger=VERSIONS,
        lease_ms=_counts,
        grace_ms=_counts,
        watchdog_ms=_counts,
        capacity=st.none() | _capacities,
        inventory=_inventories,
        met=_nodes,
        doubted=st.booleans(),
        heard=st.lists(st.tuples(VERSIONS, _nodes), max_size=3).map(tuple),
        weak=_text,
    ),
    messages.Heartbeat: st.builds(messages.Heartbeat, _rings, _counts, VERSIONS),
    messages.Released: st.builds(messages.Released, _epochs),
    messages.Absent: st.builds(messages.Absent, _rings, _ids),
    messages.Farewell: st.builds(messages.Farewell),
    messages.DutiesReleased: st.builds(messages.DutiesReleased, st.integers(0, 2**22)),
    messages.HostReport: st.builds(
        messages.HostReport, _text, _text, stage=st.sampled_from(HostStage), dead=_nodes, error=_text
    ),
    DrillOrder: _drills,
    DrillEcho: st.builds(DrillEcho, _drills, _text, _counts, _counts, _unique(_text, None)),
    messages.PoolInvalid: st.builds(messages.PoolInvalid, _text),
    messages.SettingsOffer: st.builds(messages.SettingsOffer, st.builds(ConfigId), st.builds(ConfigId), st.builds(Version)),
    messages.SettingsVote: st.builds(messages.SettingsVote, st.builds(ConfigId), _text),
    messages.SettingsReport: st.builds(
        messages.SettingsReport, st.builds(SharedUse, overrides=st.tuples(_text), restart=st.tuples(_text)), _text
    ),
    messages.DiskReport: st.builds(messages.DiskReport, st.booleans(), st.booleans(), st.booleans()),
    messages.DatabaseReport: st.builds(messages.DatabaseReport, st.text()),
    messages.Able: st.builds(messages.Able, st.text()),
    reports.Inventory: _inventories,
    reports.InventoryChange: st.builds(reports.InventoryChange, _counts, _inventories, _unique(_names, None)),
    messages.Term: st.builds(messages.Term, _epochs, VERSIONS, _text, ROWS, st.booleans()),
    messages.Append: st.builds(messages.Append, VERSIONS, ROWS),
    messages.Confirm: st.builds(messages.Confirm, _ids, _text, _text),
    messages.PingRequest: st.builds(messages.PingRequest, _ids, _counts),
    messages.PingResult: st.builds(messages.PingResult, _ids, _unique(_names, None), _unique(_names, None), _text),
    messages.VolumeReport: st.builds(messages.VolumeReport, _unique(_text, None), _unique(_text, None), awaits=_nodes),
    mirrors.MirrorReport: st.builds(
        mirrors.MirrorReport,
        st.none() | st.builds(MirrorHost, _text, _text, _counts),
        st.tuples(st.builds(mirrors.CopyReport, st.builds(CopyState, _text, _counts), st.sampled_from(mirrors.Stand), _text)),
    ),
    messages.Alarm: st.builds(messages.Alarm, st.booleans(), _text, _text),
    messages.OpenLedger: st.builds(messages.OpenLedger, _rings, _text),
    messages.Recover: st.builds(messages.Recover, _rings, _nodes, _nodes, _text, _counts, _counts),
    messages.Verdict: st.builds(messages.Verdict, _ids, _text),
    messages.Proposed: st.builds(messages.Proposed, _counts, _changes),
    messages.RequestForwarded: st.builds(messages.RequestForwarded, _counts, _orders, _text),
    messages.Granted: st.builds(messages.Granted, _ids, _counts, _ids),
    messages.Definition: st.builds(messages.Definition, _names, _text, _bytes),
    messages.Definitions: st.builds(messages.Definitions, st.tuples(st.builds(messages.Definition, _names, _text, _bytes))),
    messages.DefinitionRequest: st.builds(
        messages.DefinitionRequest, _ids, st.lists(st.tuples(_names, _text), max_size=4).map(tuple)
    ),
    messages.Refused: st.builds(messages.Refused, _ids, _counts, _text, _text),
    messages.Offer: st.builds(
        messages.Offer, _configs, _configs, _text, st.lists(_entries, max_size=4).map(tuple), _ids, _counts
    ),
    messages.ConfigRequest: st.builds(messages.ConfigRequest, _configs, _ids),
    messages.ConfigContent: st.builds(messages.ConfigContent, _configs, _bytes),
    messages.Stored: st.builds(messages.Stored, _configs, _counts),
    messages.Unstored: st.builds(messages.Unstored, _configs, _text),
    messages.Committed: st.builds(
        messages.Committed, _configs, _configs, st.lists(_entries, max_size=4).map(tuple), st.booleans(), _ids, _counts
    ),
    messages.Withdrawn: st.builds(messages.Withdrawn, _configs, _configs, _text, _ids, _counts),
}
ANY = st.one_of(*MESSAGES.values())
