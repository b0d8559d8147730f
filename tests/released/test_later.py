"""The sentences and keys in the `later` of a VM and of its row are a stored format. These are their exact bytes."""

import json
import random
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from corolistener.core.ledger import adoption_marks, copies, wishes
from corolistener.core.model import addresses, boot_wait, needs, origin, preferences
from corolistener.core.model.migration import moves, outside
from corolistener.core.model.migration.belongings import copy_of, with_copy
from corolistener.core.model.preferences import Marks
from corolistener.core.model.reports import Inventory, Report
from corolistener.core.model.rows import Ledger, Rows, Version
from corolistener.core.model.vm import Capacity
from corolistener.core.model.vm_later import Copy
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.placement import holds
from corolistener.core.placement.planner import plan_placements
from corolistener.core.protocol.messages import Append
from corolistener.core.recovery import home_marks
from corolistener.effects.vm.domain_xml import parse_content
from corolistener.effects.vm.inspection import Rules, build_vm_and_why_unmanaged
from corolistener.effects.vm.settings import Manage, VmSettings
from corolistener.wire import ring, rows, values

DEFINITION = "0123456789abcdef0123"
AT = Version(8, 2, 5, "opener")
SCOPE = SimpleNamespace(replica=SimpleNamespace(version=AT, ledger=Ledger()), group=SimpleNamespace(present=(), peers={}))


def fields(of_vm=(), of_row=()):
    """Return a row as plain data, with the keys in the order of the stored row."""
    vm = {"name": "web", "memory_kib": 1, "cpus": 1, "priority": 0, "start_order": 0, "storages": [], "together": []}
    vm |= {"apart": [], "nodes": None, "definition": DEFINITION, "uuid": "u", "later": [list(pair) for pair in of_vm]}
    row = {"vm": vm, "node": 1, "generation": 1, "to": 2, "on": True, "frozen": "", "live": True, "tried": [], "asked": False}
    return row | {"later": [list(pair) for pair in of_row]}


def row_with(of_vm=(), of_row=()):
    return rows.decode("placed", "web", msgspec.json.encode(fields(of_vm, of_row)).decode())


def vm_with(**texts):
    return row_with(sorted(texts.items())).vm


def needing(*sentences):
    return vm_with(needs=json.dumps(sorted(sentences)))


def of_row(row):
    return [tuple(pair) for pair in json.loads(rows.encode(row)[2])["later"]]


def of_vm(vm):
    return [tuple(pair) for pair in json.loads(rows.encode(replace(ROW, vm=vm))[2])["vm"]["later"]]


def obstacle(vm, *lacks):
    """Return the need for which another node does not get the VM, or ''."""
    owed = plan_placements([Capacity(2, 99, 9, lacks=frozenset(lacks))], [], [vm]).owed
    return owed[0].refusals[0].subject if owed else ""


ROW = row_with()
TPM = needing("its TPM state", "its firmware variables")


# -- what is written

XML = """<domain type='kvm'><name>web</name><uuid>u</uuid><memory>1</memory><vcpu>1</vcpu>
<cpu mode='custom'><model>EPYC</model><feature policy='require' name='svm'/><feature policy='disable' name='hle'/></cpu>
<os><type machine='q35'>hvm</type><nvram>{}</nvram></os><devices>{}</devices></domain>"""
DEVICES = """<interface type='bridge'><source bridge='vmbr0'/></interface><graphics type='vnc' listen='192.0.2.7'/>
<disk type='file' device='disk'><source file='/local/ü.img'/><target dev='vda'/></disk>
<disk type='file' device='cdrom'><source file='/local/seed.iso'/><target dev='sda'/><readonly/></disk>
<tpm><backend type='emulator' version='2.0'/></tpm>"""
ATTACHED = "<disk type='file' device='disk'><source file='/srv/{}'/><target dev='vdb'/></disk>"


def judged(nvram, attached):
    rules = Rules(VmSettings("qemu:///system", Manage.SHARED, ("/srv",)), 1, {})
    written = parse_content(XML.format(nvram, DEVICES + ATTACHED.format("a.img")))
    live = parse_content(XML.format(nvram, DEVICES + ATTACHED.format(attached)))
    return build_vm_and_why_unmanaged("web", written, live, rules, DEFINITION)[0]


def test_the_processor_of_the_host():
    for disabled, text in ((frozenset(), "[]"), (frozenset({"hle", "avx2"}), '["avx2", "hle"]')):
        stored = [("host-cpu", text), ("needs", "[]")]
        assert of_vm(replace(ROW.vm, later=needs.build_vm_later([], host_cpu=disabled))) == stored
        assert row_with(stored).vm.later.host_cpu == disabled


def test_what_a_hypervisor_reports():
    assert of_vm(judged("/var/lib/libvirt/qemu/nvram/web.fd", "b.img")) == [
        ("cpu", '["EPYC -hle +svm"]'),
        ("loses", '["console 192.0.2.7", "medium /local/seed.iso"]'),
        (
            "needs",
            '["bridge vmbr0", "cpu EPYC -hle", "cpu-feature svm", "file /dev/kvm", "its TPM state", "its firmware variables", '
            '"its last disks (it ran with /srv/b.img, without /srv/a.img)", '
            '"its local disk vda: /local/\\u00fc.img", "machine q35"]',
        ),
    ]


def test_state_that_is_never_copied_and_a_sentence_that_is_cut():
    listed = json.loads(dict(of_vm(judged("/dev/vg/vars", "b" * 300)))["needs"])
    assert "its firmware variables in /dev/vg/vars" in listed
    assert ("its last disks (it ran with /srv/" + "b" * 300)[:256] in listed


def test_a_boot_wait_outlasts_an_old_report_but_not_its_removal():
    waiting = boot_wait.with_seconds(needing(), 90)
    assert of_vm(waiting) == [("boot-wait", "90"), ("needs", "[]")]
    assert needs.updated_from_report(waiting.later, needing().later) == waiting.later
    removed = boot_wait.with_removal_stated(needing(), waiting)
    assert of_vm(removed) == [("boot-wait", "0"), ("needs", "[]")]
    assert needs.updated_from_report(waiting.later, removed.later) == removed.later
    assert [boot_wait.seconds_of(vm_with(**{"boot-wait": text})) for text in ("soon", "-1", "9999")] == [0, 0, 600]


def test_whether_the_state_is_copied():
    copied = needs.with_copy_status(TPM, True, "")
    assert of_vm(copied) == [("needs", '["corolistener 0.4.0 or later", "its TPM state", "its firmware variables"]')]
    assert of_vm(needs.with_copy_status(copied, False, "")) == of_vm(TPM)
    assert of_vm(needs.with_copy_status(copied, False, "full (a)")) == [
        ("needs", '["its TPM state (not copied: full (a))", "its firmware variables (not copied: full (a))"]')
    ]


def test_the_ties_of_holds_and_of_migrations_out_of_the_cluster():
    held = needs.with_ties(ROW.vm, [needs.DRIFTED, needs.UNWATCHED, needs.ASTRAY, needs.ENDED_ASTRAY])
    assert json.loads(dict(of_vm(held))["needs"]) == [
        "its changes during the hold",
        "its last disks (it was changed during a hold)",
        "its last disks (it was changed during an earlier hold)",
        "its possible changes during the hold (a keeper could not check)",
    ]
    forced = holds.without_local_needs(held)
    assert of_vm(forced) == [("loses", '["its changes during the hold"]'), ("needs", "[]")]
    assert of_vm(needs.without_hold_ties(forced)) == [("loses", "[]"), ("needs", "[]")]
    assert [of_vm(outside.with_mark(ROW.vm, mark)) for mark in (outside.Mark.MAY_HAVE_LEFT, outside.Mark.LEFT, None)] == [
        [("needs", '["its last disks (it may have migrated out of the cluster)"]')],
        [("needs", '["its last disks (it has migrated out of the cluster)"]')],
        [("needs", "[]")],
    ]


def test_the_other_keys_of_a_vm():
    vm = replace(
        ROW.vm,
        later=origin.with_disks_fingerprint(preferences.with_preferences(ROW.vm.later, [(3, 5), (2, 100)], True), "f00d"),
    )
    assert of_vm(vm) == [("disks", "f00d"), ("prefer", "[[[2, 100], [3, 5]], true]")]
    vm = with_copy(
        addresses.with_addresses(origin.with_origin_at(vm, 3, DEFINITION), ["192.0.2.9", "192.0.2.1"]), Copy("c0de", 3, True)
    )
    assert of_vm(vm) == [
        ("addresses", '["192.0.2.9", "192.0.2.1"]'),
        ("copy", '["c0de", 3, true]'),
        ("origin", '[3, "0123456789abcdef", "f00d"]'),
        ("prefer", "[[[2, 100], [3, 5]], true]"),
    ]
    assert dict(of_vm(origin.with_any_disks(vm)))["origin"] == '[3, "0123456789abcdef", ""]'
    assert of_vm(addresses.with_addresses(ROW.vm, [])) == [("addresses", "[]")]


def test_the_keys_of_a_row():
    row = copies._with_series(SCOPE, home_marks.with_marks(adoption_marks.with_adoption_mark(SCOPE, ROW), Marks(3, True, 2)))
    row = moves.with_job(
        moves.with_abandonment(moves.with_cancellation(wishes.with_wish(SCOPE, row, Goal.STOP, True), 'o"p')), "17"
    )
    assert of_row(row) == [
        ("abandoned", "[1, 2]"),
        ("adopted", "[8, 2, 5]"),
        ("cancelled", '"o\\"p"'),
        ("job", '{"[1, 2]": "17"}'),
        ("marks", "[3, true, 2]"),
        ("series", '"8.2.5"'),
        ("wish", '{"force":true,"goal":"stop","labelled":false,"term":[8,2,"opener"]}'),
    ]
    read = row_with(of_row=of_row(row))
    assert read == row
    assert (moves.is_abandoned(read), moves.user_job_of(read), moves.cancellation_text(read)) == (
        True,
        "17",
        'it was cancelled by o"p',
    )
    assert (wishes.wish_of(SCOPE, read), copies.copy_series_of(read)) == (Wish(Goal.STOP, True, False), '"8.2.5"')
    assert of_row(
        home_marks.with_marks(
            adoption_marks.without_adoption_mark(wishes.without_wish(moves.without_move_marks(read))), Marks()
        )
    ) == [("series", '"8.2.5"')]


# -- what a stored sentence means

LAST_DISKS = (
    "its last disks",
    "its last disks (it ran with /a, without /b)",
    "its last disks (it ran with /cut",
    "its last disks (it was changed during a hold)",
    "its last disks (it was changed during an earlier hold)",
    "its last disks (it may have migrated out of the cluster)",
    "its last disks (it has migrated out of the cluster)",
    "its last disks (for a reason of the future)",
)
TIES = {
    **dict.fromkeys(LAST_DISKS, needs.LAST_DISKS),
    "its local disk vda: /local/a.img": needs.LOCAL_DISK,
    "its saved memory": needs.SAVED,
    "its saved memory of the future": needs.SAVED,
    "its newest definition": needs.NEWEST,
    "its firmware variables": needs.VARIABLES,
    "its firmware variables in /dev/vg/vars": needs.VARIABLES,
    "its firmware variables (not copied: why)": needs.VARIABLES,
    "its TPM state": needs.TPM_STATE,
    "its TPM state in /nfs/tpm": needs.TPM_STATE,
    "its TPM state (not copied: why)": needs.TPM_STATE,
    "its changes during the hold": None,
    "its possible changes during the hold (a keeper could not check)": None,
    "its data of the future": None,
}
KINDS = (needs.LAST_DISKS, needs.LOCAL_DISK, needs.SAVED, needs.NEWEST, needs.VARIABLES, needs.TPM_STATE)
COPIED = "corolistener 0.4.0 or later"
OTHERS = ("bridge vmbr0", "volume /dev/vg/a", "mirror m", "gadget of the future", "itself", "", COPIED)


@pytest.mark.parametrize(("sentence", "kind"), TIES.items())
def test_a_sentence_ties_the_vm(sentence, kind):
    vm = needing(sentence)
    assert obstacle(vm) == sentence
    assert [each for each in KINDS if needs.ties_of(vm, each)] == ([kind] if kind else [])
    assert holds.advice_for_tied_vm(vm, "n1")
    assert of_vm(needs.for_live_migration(vm)) == [("needs", "[]")]
    freed = sentence in ("its TPM state", "its firmware variables")
    assert obstacle(needing(sentence, COPIED)) == ("" if freed else sentence)


def test_the_sentences_in_advice():
    assert holds.advice_for_tied_vm(needing(*LAST_DISKS[:2]), "n1").startswith(
        "its definition does not have its last disks, its last disks (it ran with /a, without /b): "
    )
    assert holds.advice_for_tied_vm(needing("its saved memory"), "n1").startswith("only n1 has its saved memory: ")
    assert holds.advice_for_tied_vm(TPM, "n1").startswith("only n1 has its TPM state, its firmware variables: ")
    assert "in place of its firmware variables and its TPM state;" in holds.blank_state_warning(TPM)


def test_the_other_needs():
    vm = needing(*OTHERS)
    assert (needs.volumes_of(vm), needs.mirrors_of(vm), needs.ties_of(vm), obstacle(vm)) == ({"/dev/vg/a"}, {"m"}, (), "")
    for each in ("bridge vmbr0", "volume /dev/vg/a", "gadget of the future", COPIED):
        assert obstacle(vm, each) == each
    assert (obstacle(vm, "mirror m"), obstacle(vm, "gadget")) == ("m", "gadget of the future")


def test_the_checksums_of_needs():
    with_cpu = vm_with(cpu='["EPYC -hle +svm"]')
    sets = ([], [needing(*TIES)], [needing(*TIES, *OTHERS)], [with_cpu, TPM])
    assert [needs.checksum_of(needs.all_need_texts(vms)) for vms in sets] == [
        "4f53cda18c2baa0c",
        "afc733ee247a7563",
        "11948ddd5a0c2e34",
        "62ec9bd2ad2b9dbc",
    ]


# -- what another version has written

DAMAGED = ("", "{", "7", "null", "[]", "{}", '""', "[null]", '[1, ["x"]]', "[NaN, 1e999, 0]", "[" * 5000)
OF_VMS = {
    "addresses": ['["192.0.2.9", "192.0.2.1"]', '["a", 1, "b", "c", "d", "e"]'],
    "copy": ['["c0de", 3, true]', '["c0de", 3, true, "more"]', '["c0de", true, true]', '["c0de", 1, true]'],
    "cpu": ['["EPYC -hle +svm"]', '["b", "a"]'],
    "disks": ["f00d"],
    "loses": ['["console ::1", "its changes during the hold", "medium /a", "more"]', '["medium /a","medium /a"]'],
    "needs": ['["mirror m", "bridge a", 7]', '["its local disk /ü"]', '["file /\\udcff"]'],
    "origin": ['[3, "0123456789abcdef", "f00d"]', '[3, "0123456789abcdef", "f00d", {}]', '[true, "a", ""]', '[1, "a", ""]'],
    "prefer": ["[[[2, 100], [3, 5]], true]", "[[[3, 5], [2, 100]], true, 0]", "[[], false]", '[[["2", 1.5]], 1]'],
    "zone": ['"east"'],
}
OF_ROWS = {
    "abandoned": ["[1, 2]", "[1,2]", "[1, 2, 3]", "[true, 2]"],
    "adopted": ["[8, 2, 5]", '[8, 2, 5, "more"]'],
    "cancelled": ['"root"', '"ü"'],
    "job": ['{"[1, 2]": "17"}', '{"[3, 1]": "a", "[1, 2]": 17}', '{"more": "a"}'],
    "marks": ["[3, true, 2]", "[3, true, 2, 0]", "[0, false, 0]"],
    "series": ['"8.2.5"'],
    "shared": ["true"],
    "wish": [
        '{"force":true,"goal":"stop","labelled":false,"term":[8,2,"opener"]}',
        '{"force":true,"goal":"stop","labelled":false,"more":1,"term":[8,2,"opener"]}',
        '{"force":true,"goal":"sleep","labelled":false,"term":[7,2,"opener"]}',
    ],
}


def drawn(dice, texts):
    """Return pairs as some version might have written them: mostly sorted, and mostly with each key once."""
    pairs = []
    for key in sorted(dice.sample(sorted(texts), dice.randint(0, len(texts)))):
        if dice.random() < 0.2:
            pairs.append((key, dice.choice(DAMAGED)))
        elif key == "needs" and dice.random() < 0.8:
            pairs.append((key, json.dumps(sorted(dice.sample([*TIES, *OTHERS], dice.randint(0, 5))))))
        else:
            pairs.append((key, dice.choice(texts[key])))
    if pairs and dice.random() < 0.1:
        pairs.append((dice.choice(pairs)[0], dice.choice(DAMAGED)))
    if dice.random() < 0.1:
        dice.shuffle(pairs)
    return pairs


@pytest.mark.parametrize("seed", range(3))
def test_decoding_and_encoding_changes_no_byte(seed):
    dice = random.Random(seed)
    for _ in range(300):
        plain = fields(drawn(dice, OF_VMS), drawn(dice, OF_ROWS))
        text = msgspec.json.encode(plain).decode()
        row = rows.decode("placed", "web", text)
        assert rows.encode(row) == ("placed", "web", text)
        for message, part in ((Append(AT, Rows((row,))), plain), (Inventory((Report(row.vm, None),)), plain["vm"])):
            data = ring.encode(message)
            assert msgspec.msgpack.encode(part) in data
            assert ring.decode(data, 1) == message
        journal = json.loads(values.dump_line(row))
        assert (journal["vm"]["later"], journal["later"]) == (plain["vm"]["later"], plain["later"])
        assert values.unpack(journal) == row


def test_a_value_with_more_elements_is_understood_and_lasts_until_it_is_replaced():
    longer = {key: OF_VMS[key][1] for key in ("copy", "origin", "prefer")}
    vm = vm_with(**longer, needs='["mirror m", "bridge a", 7]', zone="east")
    assert (copy_of(vm), origin.is_at(vm, 3), needs.mirrors_of(vm)) == (Copy("c0de", 3, True), True, {"m"})
    assert tuple(preferences.preferences_of(vm)) == ({2: 100, 3: 5}, True)
    assert dict(of_vm(with_copy(vm, Copy("new", 1)))) == dict(of_vm(vm)) | {"copy": '["new", 1, false]'}
    reported = replace(vm, later=needs.updated_from_report(vm.later, vm_with(needs="[]", copy="[]", area="1").later))
    assert dict(of_vm(reported)) == {"area": "1", "needs": "[]", "zone": "east"} | {k: longer[k] for k in ("copy", "origin")}


@pytest.mark.parametrize("text", DAMAGED, ids=lambda text: text[:20])
def test_a_damaged_value_means_nothing_but_is_there(text):
    row = row_with([(key, text) for key in OF_VMS], [("abandoned", text), ("marks", text)])
    vm = row.vm
    assert (obstacle(vm), needs.all_need_texts([vm]), addresses.addresses_of(vm), copy_of(vm), origin.valid_origin_of(vm)) == (
        "",
        set(),
        (),
        None,
        None,
    )
    assert preferences.preferences_of(vm) == preferences.NO_PREFERENCES
    assert origin.is_recorded(vm)
    assert not moves.is_abandoned(row)
    ledger = Ledger()
    ledger.apply_rows(Rows((row,)))
    assert (ledger.copied, ledger.returning) == ({"web"}, set())
    assert "copy" not in dict(of_vm(with_copy(vm, None)))


def test_empty_needs_differ_from_none():
    """A report without any key comes from the first release, and changes nothing."""
    assert needs.updated_from_report(TPM.later, vm_with().later) == TPM.later
    assert needs.updated_from_report(TPM.later, needing().later) == needing().later != vm_with().later
