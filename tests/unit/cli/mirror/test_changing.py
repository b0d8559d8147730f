"""`mirror grow`, `remove`, `repair` and `discard`, and the warning of `recover`."""

import json

from corolistener.cli.common import session
from corolistener.cli.mirror import losses
from corolistener.core.model import mirrors
from unit.cli.mirror.conftest import WEB, fail

VM = (*WEB, "vm create a on n1 mirrors=web", "advance 3s")
CURRENT = "both copies of web are current\n"
ON_N2 = ("mirror n2 create web", "advance 4s")
THIRD = ("nodes 3", "vms mirrors isolation=10s", "boot", "settle")
NO_THIRD = ("nodes 2", "vms mirrors", "boot", "settle")


def test_grow(pair, said):
    scene = pair(*VM)
    assert said("grow web 2G --dry-run") == "web would grow from 1G to 2G\n"
    assert said("grow web 2G").endswith("web has 2G\n")
    assert said("grow web 2G") == "web has 2G already\n"
    fail(scene, 2, "extend", "vg0 is full")
    assert "n2 cannot extend its copy of web: vg0 is full" in said("grow web 3G", 1)


def test_grow_beside_a_dead_host_that_returns_without_room(pair, said, typed):
    scene = pair(*VM, "kill n2", "advance 10s", begin=THIRD)
    assert said("grow web 2G").endswith("has 2G, with ONE current copy; that on n2 follows by itself, if it has the room\n")
    scene.play("fault mirror-group-full n2", "power n2", "advance 20s")
    status = " ".join(typed("status").out.split())
    assert "web has grown, and the volume there cannot follow" in status
    assert "remove this cause on n2, and it catches up by itself: the volume group has no room" in status
    assert "DRBD has no link" not in status
    assert "web has 3G, with ONE" in said("grow web 3G")


def test_status_names_the_recovery_after_a_power_cut(pair, typed):
    pair(*VM, "kill n2 n3", "kill n1", "power n1", "power n3", "advance 30s", begin=THIRD)
    assert "`corolistener recover --without n2` goes on with the other copy" in " ".join(typed("status").out.split())
    prospect = typed("recover", "--without", "n2", "--dry-run").out
    assert "that copy is kept until" in prospect
    assert "new VMs are forgotten" not in prospect


def test_remove_asks(pair, said, keyboard, monkeypatch):
    pair(*WEB)
    assert said("remove web --dry-run") == "this destroys all data of web (1G) on n1 and n2\nnothing was changed\n"
    assert "add --yes" in said("remove web", 1)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    keyboard("n\ny\n")
    assert "cancelled" in said("remove web", 1)
    assert said("remove web").endswith("web is removed\n")
    assert "there is no mirror web" in said("remove web", 1)


def test_a_late_objection_to_a_removal_is_shown_each_time(pair, said):
    fail(pair(*WEB), 2, "close", "the VM old names it")
    for _ in range(2):
        assert said("remove web --yes", 1) == "corolistener: web is not removed: on n2, the VM old names it\n"


def test_repair(pair, said):
    scene = pair(*VM)
    assert said("repair web") == f"there is nothing to repair: {CURRENT}"
    scene.play("fault mirror-disk-fails n2", "advance 4s")
    assert said("repair web --dry-run") == "web would be repaired on n2\n"
    assert "n2 cannot make its copy" in said("repair web", 1)
    scene.play("fault-ends mirror-disk-fails n2")
    assert said("repair web").endswith(CURRENT)


def test_discard_of_a_stale_copy(pair, said):
    scene = pair(*VM, "fault mirror-cut n2", "advance 10s")
    assert said("discard web --on n2 --dry-run").splitlines()[:2] == [
        "this destroys the copy of web on n2, and replaces it by that on n1",
        "no acknowledged write is lost: the copy on n1 is current",
    ]
    assert "add --yes" in said("discard web --on n2", 1)
    scene.clock.events.append(lambda: scene.play("fault-ends mirror-cut n2"))
    assert said("discard web --on n2 --yes").endswith(CURRENT)


def test_a_recovery_keeps_the_other_copy_until_it_is_discarded(pair, said, typed):
    scene = pair(*ON_N2, "kill n2", "advance 20s", begin=NO_THIRD)
    warning = "the mirror web may lose writes that only n2 has; that copy is kept until `corolistener mirror discard web --on"
    assert warning in typed("recover", "--without", "n2").out
    assert warning in typed("recover", "--without", "n2", "--json", "--dry-run").err
    scene.play("recover n1 without n2", "advance 10s", "boot n2", "advance 20s")
    assert "nothing to repair" in said("repair web", 1)
    assert "ARE LOST" in said("discard web --on n1 --dry-run")
    told = said("discard web --on n2 --yes")
    assert "MAY BE LOST" in told
    assert told.endswith(CURRENT)


def test_a_stale_copy_stays_down_until_the_other_is_discarded(pair, said, typed):
    scene = pair(*ON_N2, "fault mirror-cut n2", "advance 10s", "kill n2", "advance 20s", begin=NO_THIRD)
    assert "the mirror web stays down: the copy on n1 is stale" in typed("recover", "--without", "n2").out
    scene.play("recover n1 without n2", "advance 10s")
    assert "ARE LOST" in said("discard web --on n2 --yes")
    assert "is ready on n1" in said("create web 1G")


def test_a_dry_run_or_a_missing_consent_changes_no_row(pair, said):
    scene = pair(*WEB, "fault mirror-disk-fails n2", "vm create a on n1 mirrors=web", "mirror n1 create db", "advance 7s")
    before = mirrors.rows_of(scene.teller.vm_world.newest())
    for words in ("repair web", "discard web --on n2 --yes", "remove db --yes"):
        said(f"{words} --dry-run")
    for words in ("discard web --on n2", "remove db"):
        assert "add --yes" in said(words, 1)
    scene.play("advance 1s")
    assert mirrors.rows_of(scene.teller.vm_world.newest()) == before


def test_a_consent_does_not_cover_a_loss_that_arises_during_the_question(pair, said, monkeypatch):
    scene = pair(*VM, "fault mirror-cut n2", "advance 10s")
    monkeypatch.setattr(session, "is_interactive", lambda: True)
    monkeypatch.setattr(session, "require_confirmation", lambda _: scene.play("fault mirror-disk-fails n1", "advance 4s"))
    assert "is different now" in said("discard web --on n2", 1)


def test_a_repair_before_the_volume_group_is_back_says_so(pair, said):
    pair(*VM, "fault mirror-disk-fails n2", "advance 5s", "install 10 n2", "advance 20s")
    assert "n2 cannot make its copy of web: there is no volume group" in said("repair web", 1)


def test_an_outdated_copy_is_no_mere_risk(pair, typed):
    pair(*ON_N2, "kill n2", "advance 20s", begin=NO_THIRD)
    status = json.loads(typed("status", "--json").out)
    (mirror,) = status["mirrors"]
    next(each for each in mirror["copies"] if each["node"] == 1)["disk"] = "outdated"
    (warning,) = losses.recovery_warnings(status, [2])
    assert warning.startswith("the mirror web LOSES any writes that only n2 has: the copy on n1 is marked OUTDATED")
    assert "MAY BE LOST" in losses.discard_warnings(mirror, 2, {})[1]


def test_the_source_of_a_broken_resync_is_outdated_but_need_not_lack_a_write(pair, typed):
    pair(*ON_N2, "kill n2", "advance 20s", begin=NO_THIRD)
    status = json.loads(typed("status", "--json").out)
    (mirror,) = status["mirrors"]
    mirror["sole"] = 1
    next(each for each in mirror["copies"] if each["node"] == 1)["disk"] = "outdated"
    (warning,) = losses.recovery_warnings(status, [2])
    assert "OUTDATED" not in warning
    assert "ARE LOST" not in losses.discard_warnings(mirror, 2, {})[1]
