"""The pages, read over HTTP while a virtual cluster changes."""

import gc
import re
import time
from pathlib import Path
from urllib.parse import quote, unquote

import pytest
from lab.page import NO_BROWSER, Browser

from corolistener import client
from corolistener.monitor.snapshot import RENEW_S
from corolistener.monitor.timeline import LANES_MOST, Picture

from .served import Recorded, Reply, site

BEGIN = (
    *("nodes 3", "vms boots=never watchdog=off agents memory=16G", "boot", "settle"),
    *("vm create web on n1", "vm create db memory=12G on n1", "vm create big memory=12G on n2", "settle"),
)
HOSTILE = ("<script>alert(1)</script>", '"><img src onerror>', "' autofocus '", "{{7*7}}", "a&b#c?d+e%41", "..", "-x`b`", "дом")
NAMED = ("/", "/vms", "/node?id=1", "/plan?lose=1")
COMMANDS = Path(__file__).parents[3] / "cockpit/commands.js"
BUTTONS = Path(__file__).parents[3] / "corolistener/monitor/templates/buttons.html"


def actions(reply: Reply, subject: str) -> list[str]:
    return [each["data-action"] for _, each in reply.tags if unquote(each.get("data-subject", "")) == subject]


@pytest.mark.long
def test_the_pages_of_another_node_name_an_unmanaged_vm(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN, "identity vm-hidden n3 shop", "settle", "advance 5s")
    with site(tmp_path) as web, cluster.daemon():
        web.shows("/", "All is well", "all VMs would fit")
        cluster.play("vm create shop on n3", "advance 5s")
        web.shows("/", "No fault, but shop on n3 is not protected", "except for 1 VM")
        web.shows("/plan?lose=3", "1 VM would stay down", "shop on n3 is not protected")
        web.shows("/node?id=3", "shop on n3 is not protected")
        web.shows("/vms", "shop", "not protected")
        assert re.search(r'node_vms_unmanaged.*node="n3". 1.0', web.get("/metrics").body)
        cluster.play("kill n3", "advance 30s")
        web.shows("/", "shop on n3 is down")
        web.shows("/plan?lose=3", "cannot be listed for n3")
        for path in ("/node?id=3", "/vms"):
            web.shows(path, "shop", "it was running when n3 was last seen")
        with site(tmp_path, socket=tmp_path / "page") as cockpit:
            assert actions(cockpit.shows("/vms", "was last seen"), "shop") == ["dismiss"]


@pytest.mark.long
def test_the_mirrors_are_listed_with_their_copies(tmp_path: Path) -> None:
    start = ("nodes 2 device=1", "vms mirrors resync=100s", "boot", "settle", "mirror n1 create disk", "settle")
    cluster = Recorded(tmp_path, *start, "vm create web on n1 mirrors=disk", "settle")
    with site(tmp_path) as web, cluster.daemon():
        web.shows("/vms", "Mirrors: 1 of 1 with two current copies", "disk", "n1 current", "n2 current")
        cluster.play("fault mirror-cut n1", "advance 15s", "fault-ends mirror-cut n1", "advance 20s")
        web.shows("/vms", "Mirrors: 0 of 1", "n1 current", "n2 behind")


@pytest.mark.long
def test_the_overview_follows_a_lost_uplink(tmp_path: Path) -> None:
    """The loss changes no VM, so the revision of the VMs does not announce it."""
    cluster = Recorded(
        tmp_path, "nodes 2 device=1 no-cloud", "vms", "boot", "settle", "vm create web on n1 needs=bridge:vmbr0", "settle"
    )
    with site(tmp_path) as web, cluster.daemon():
        web.shows("/", "all VMs would fit")
        cluster.play("fault uplink-lost n2", "advance 5s")
        web.shows("/", "does not reach the network", "not all VMs would survive")


@pytest.mark.long
def test_the_pages_follow_a_takeover(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN)
    with site(tmp_path) as web:
        web.shows("/vms", "The daemon does not answer", "no daemon at")
        with cluster.daemon():
            web.shows("/", "All is well", "3 of 3", "No incident is recorded")
            web.shows("/plan?lose=1", "Every VM would find a node", "2 of 2 VMs", "the master would be lost")
            web.shows("/plan?lose=1&lose=3", "The quorum would be lost", "no node")
            assert "quorum" not in web.shows("/plan?lose=1&lose=2&lose=3", "no node would be left").text
            web.shows("/vm?name=db", "it would start on", "can take it as soon as")
            cluster.play("agent n1 fails", "kill n1", "advance 10s")
            web.shows("/", "is lost", "2 VMs are down", "no proof yet", "ongoing")
            web.shows("/vm?name=web", "waiting for proof", "corolistener fence --confirm n1")
            web.shows("/plan", "Choose one or more nodes", "a failover is blocked")
            assert "big" not in web.shows("/vms?state=troubled", "web", "db").text
            assert "web" not in web.shows("/vms?name=BI", "big").text
            cluster.play("fence --confirm n1 at n2", "advance 30s")
            web.shows("/", "is off", "confirmed by an operator", "over after", "then on")
            web.shows("/vm?name=web", "because node 1 was lost")
            web.shows("/node?id=2", "it is master", "big")
            (link,) = (each["href"] for _, each in web.get("/incidents").tags if "incident?" in each.get("href", ""))
            picture = web.shows(f"/{link}", "the manager was down", "runs on", "until the proof")
            assert sum(each.get("class") == "down" for _, each in picture.tags) == 4
            assert "placed" not in web.shows("/events?text=N1+operator", "n1 runs nothing: confirmed by an operator").text
            assert "phase" not in web.shows("/events", "web is placed on").text
            web.shows("/events?show=all&text=phase", "phase settled")
            cluster.play("vm suspend big on n2", "advance 1s")  # no change of the ledger
            web.shows("/vms", "paused by its user")
            cluster.play("kill n3", "advance 10s")
            for path in (*NAMED, "/vm?name=web", "/events", "/incidents", f"/{link}"):
                web.shows(path, "This node has no quorum", "what it last knew")
        web.shows("/vms", "The daemon does not answer", "The page is stale", "big")
        with cluster.daemon():
            assert "does not answer" not in web.shows("/", "No quorum ·").text


@pytest.mark.long
def test_a_chart_that_is_older_than_its_headline_is_left_out(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN)
    with cluster.daemon(), site(tmp_path) as web:
        cluster.play("agent n1 fails", "kill n1", "advance 10s")
        web.shows("/", "ongoing", "detects the loss")
        cluster.play("fence --confirm n1 at n2", "advance 30s")
        web.shows("/incidents", "over after")  # this page does not renew the chart
        first = web.shows("/", "over after").text
        assert ("detects the loss" in first) == ("the incident is over" in first)


@pytest.mark.long
def test_names_stay_text(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN[:4])
    with cluster.daemon(), site(tmp_path) as web:
        cluster.create(*HOSTILE, "turn\u202eed\x1b[2J")
        replies = [web.shows(path, *HOSTILE, "turn?ed?[2J") for path in NAMED]
        links = {each["href"] for _, each in replies[1].tags if each.get("href", "").startswith("vm?")}
        assert len(links) == len(HOSTILE) + 1
        assert {web.get(f"/{link}").status for link in links} == {200}
        replies.append(web.shows(f"/vm?name={quote(HOSTILE[6])}", "last recorded decision"))
        cluster.play("kill n1", "advance 30s")
        replies += [web.shows("/", "then on", *HOSTILE), web.shows("/events?show=all", f"{HOSTILE[0]} is placed on")]
        for name in HOSTILE[:3]:
            replies += [web.get(f"{path}={quote(name)}") for path in ("/vm?name", "/vms?name", "/node?id", "/incident?id")]
    for reply in replies:
        assert [each["src"][:7] for tag, each in reply.tags if tag in ("script", "img")] == ["static/"] * 3
        assert not [key for _, each in reply.tags for key in each if key.startswith("on") or key in ("autofocus", "style")]
        assert not {"\u202e", "\x1b"} & set(reply.body)


@pytest.mark.long
def test_only_cockpit_gets_buttons_and_they_fit_the_state(tmp_path: Path) -> None:
    odd = (*HOSTILE, "a b", "turn\u202eed")
    cluster = Recorded(tmp_path, *BEGIN, "vm stop big", "order n1 maintenance n3", "settle")
    with cluster.daemon():
        cluster.create(*odd)
        with site(tmp_path, socket=tmp_path / "page") as web:
            vms = web.shows("/vms", *HOSTILE, "turn?ed")
            nodes = web.shows("/", "End maintenance")
            assert actions(web.get("/vm?name=big"), "big") == ["start"]
            assert actions(web.get("/node?id=1"), "n1") == ["drain"]
        assert not (tmp_path / "page").exists()
        with site(tmp_path) as web:
            for path in ("/", "/vms", "/vm?name=web", "/node?id=1"):
                assert not re.search("data-action|Console|targets", web.shows(path, "web", "read-only").body)
    for name in ("web", *odd):
        assert actions(vms, name) == ["migrate", "restart", "stop"], name
    assert actions(vms, "big") == ["start"]
    assert [actions(nodes, each) for each in ("n1", "n3")] == [["drain"], ["end-maintenance"]]
    assert [each["value"] for tag, each in vms.tags if tag == "option"] == ["n1", "n2", "n3"]
    assert not [key for _, each in vms.tags for key in each if key.startswith("on") or key in ("autofocus", "style")]
    offered = set(re.findall(r'button\("([a-z-]+)"', BUTTONS.read_text()))
    assert offered == set(re.findall(r'^  "([a-z-]+)": \{', COMMANDS.read_text(), re.MULTILINE))


def test_a_stale_page_in_cockpit_links_to_the_other_hosts(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN)
    with site(tmp_path, socket=tmp_path / "page") as web:
        web.shows("/", "The daemon does not answer", "Try another node")
        with cluster.daemon():
            web.shows("/vms", "big")
        banner = web.shows("/vms", "The daemon does not answer").body.partition("<main>")[0]
    assert re.findall(r':9090/corolistener" [^>]*><bdi>(\w+)', banner) == ["n1", "n3"]


@pytest.mark.long
def test_wrong_addresses_are_answered_and_readers_cost_the_daemon_nothing(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN[:4], f"vm create {' '.join(f'v{n:03}' for n in range(105))} memory=0G on n1", "settle")
    first_period = time.monotonic() // RENEW_S
    with cluster.daemon(), site(tmp_path) as web:
        assert "v100" not in web.shows("/vms", "1 to 100 of 105", "v099").text
        web.shows("/vms?page=99999999999999999999", "101 to 105 of 105", "v104")
        for odd in ("/vms?page=-1", "/vms?page=%C2%B2", "/vms?name=%ff%00&state=%ff&%ff=1", "/plan?lose=1&lose=1&page=x"):
            assert web.get(odd).status == 200, odd
        for odd in ("/vm", "/vm?name=%ff", "/node?id=9", "/plan?lose=x", "/incident?id=1.1", "/static/../server.py", "/x"):
            assert web.get(odd).status == 404, odd
        web.shows("/plan?lose=1", "105 of 105 VMs")
        web.shows("/", "Can lose 1 node", "No incident is recorded")
        before = cluster.asked.copy()
        for path in NAMED * 10:
            web.get(path)
        asked = cluster.asked - before
        renewals = time.monotonic() // RENEW_S - first_period  # these happen without a reader too
        assert asked["vms"] <= 2 * renewals  # the list and its summary
        assert asked["plan"] <= renewals
        assert asked["layout"] <= renewals
        assert asked["incidents"] == 0


@pytest.mark.parametrize(
    ("verb", "args"),
    [
        ("events", {"most": 0}),
        ("events", {"vm": 1}),
        ("events", {"codes": "x"}),
        ("incident", {"id": "--help"}),
        ("decision", {}),
    ],
)
def test_the_daemon_refuses_wrong_questions_about_the_past(tmp_path: Path, verb: str, args: dict[str, object]) -> None:
    with Recorded(tmp_path, "nodes 2", "boot").daemon(), client.connect(str(tmp_path / "run"), 60) as daemon:
        with pytest.raises(client.RequestRefused) as refused:
            daemon.request(verb, args)
        assert refused.value.code == "bad-request"


@pytest.mark.long
def test_the_pages_say_that_records_are_out_of_reach(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN)
    (tmp_path / "corosync.conf").write_text("totem {")  # so no other node can be asked
    with cluster.daemon(), site(tmp_path) as web:
        for path in ("/", "/events", "/incidents", "/vm?name=web", "/node?id=1"):
            text = web.shows(path, "the records of the other hosts are out of reach").text
            assert "No incident is recorded" not in text
            assert "No events are recorded." not in text


@pytest.mark.long
def test_an_unreadable_store_is_named_and_is_no_bug_of_the_daemon(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    cluster = Recorded(tmp_path, "nodes 2", "boot")
    (tmp_path / "store.db").unlink()
    with cluster.daemon(), site(tmp_path) as web:
        for path in ("/", "/events"):
            web.shows(path, "the store cannot be read")
    gc.collect()
    assert not [each for each in caplog.records if each.name == "asyncio"]


@pytest.mark.parametrize("ms", [0, 4000, 40 * 86_400_000])
def test_the_picture_has_room_for_any_incident(ms: int) -> None:
    outage = {"was": 1, "down_ms": 0, "exact": False, "state": "running", "why": ""}
    vms = [{**outage, "vm": f"v{n}", "node": 2 + n % 5, "up_ms": ms * n // 3000 if n else None} for n in range(3000)]
    summary = [{"ms": ms * n // 500 - 1000, "text": ""} for n in range(500)]
    picture = Picture({"ms": ms, "lost": [], "manager": [], "vms": vms, "summary": summary, "timeline": []}, {})
    assert len(picture.lanes) <= LANES_MOST + 1
    assert sum(1 if lane.vm else int(lane.label.split()[0]) for lane in picture.lanes) == 3000
    assert all(0 <= bar.x < bar.x + bar.width <= 100 for lane in picture.lanes for bar in lane.bars)
    assert (len(picture.ticks) <= 6, len(picture.markers) <= 22) == (True, True)


@pytest.mark.long
@pytest.mark.skipif(bool(NO_BROWSER), reason=NO_BROWSER)
def test_a_browser_shows_names_as_text_and_keeps_what_is_typed(tmp_path: Path) -> None:
    cluster = Recorded(tmp_path, *BEGIN[:4])
    with cluster.daemon(), site(tmp_path) as web, Browser() as browser:
        browser.screen(360, 700)
        browser.open(f"{web.address}vms")
        cluster.create(*HOSTILE, "w" * 200)
        browser.shows(*HOSTILE)
        browser.value("document.querySelector('[type=search]').focus()")
        browser.call("Input.insertText", text="<script")
        cluster.create("<script>later")
        browser.shows("<script>later")
        assert HOSTILE[1] not in browser.text()
        assert browser.value("document.activeElement.value") == "<script"
        for path in (*NAMED, f"/vm?name={'w' * 200}"):
            browser.open(web.address + path[1:])
            browser.shows("w" * 20)
            assert browser.fits(), path
        assert browser.complaints == []
