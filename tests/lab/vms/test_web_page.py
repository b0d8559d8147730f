"""The web page in Chromium, while real nodes fail. The screenshots are left in pytest's temporary directory."""

from pathlib import Path

import pytest

from lab.agents import Manner
from lab.page import NO_BROWSER, Browser, serve_page
from lab.texts import encrypted_conf
from lab.vm_stories import vms

HOMES = {"web": 1, "db": 1, "mail": 2, "dns": 2, "shop": 3, "wiki": 3}


@pytest.mark.skipif(bool(NO_BROWSER), reason=NO_BROWSER)
def test_an_open_page_follows_a_takeover(tmp_path: Path) -> None:
    def look(name: str) -> None:
        for kind, screen in (("phone", (375, 700)), ("dark", (1280, 800, True)), ("light", ())):
            browser.screen(*screen)
            assert browser.fits(), (name, kind)
        browser.photograph(tmp_path / f"{name}.png")

    with vms(conf=encrypted_conf) as world, Browser() as browser:
        n1, n2, n3 = world.cluster.nodes
        for name, node in HOMES.items():
            world.cluster.storage.create_image(name)
            world.node(node).hypervisor.define(name)
            world.node(node).hypervisor.virsh("start", name)
        world.cared_for(*HOMES)
        address = serve_page(n2)
        browser.open(address)
        browser.shows("All is well", "6 of 6", "all VMs would fit", "live from n2", "No incident is recorded")
        assert browser.text(".node:has(.role) h3 a") == "n1"
        look("calm")

        browser.open(f"{address}plan")
        browser.click("[value='1']")
        browser.shows("Every VM would find a node", "2 of 2 VMs", "the master would be lost")
        look("plan")
        browser.click("[value='3']")
        browser.shows("The quorum would be lost")
        assert browser.value("location.search") == "?lose=1&lose=3"

        browser.open(address)
        browser.value("window.loaded = 'once'")
        n1.power_off()
        browser.shows("n1 is off", "2 of 3", "6 of 6", "Loss of n1", "over after", "n2 is master", "then on")
        for name in ("web", "db"):
            browser.shows(name, within=f"#node-{world.runs_on(name, n2, n3).nodeid}")
        browser.shows("web started on", within=".brief")
        assert (browser.text(".node:has(.role) h3 a"), browser.value("window.loaded")) == ("n2", "once")
        look("taken-over")

        browser.click("#past h2 a")
        browser.shows("What it cost", "n1 runs nothing: its fence agent switched it off", "the manager was down")
        assert browser.text(".timeline ul").split() in (["n1", "manager", "web", "db"], ["n1", "manager", "db", "web"])
        look("incident")
        browser.open(f"{address}vm?name=web")
        browser.shows("because n1 was lost", "generation", "is placed on")
        look("vm")
        browser.open(f"{address}node?id=2")
        browser.shows("it is master", "mail")
        look("node")

        browser.open(address)
        n1.power_on(start=True)
        browser.shows("All is well")
        look("back")
        world.power.manner[3] = Manner.FAILS
        n3.power_off()
        browser.shows("n3 is lost", "are down", "its fence agent failed", "waiting for proof")
        look("no-proof")
        n1.cut()
        browser.shows("This node has no quorum", within="#banners")
        look("no-quorum")
        n2.pause_daemon()
        browser.shows("The daemon does not answer", "stale from n2")
        look("stale")
        n2.resume_daemon()
        browser.shows("live from n2")
        n2.power_off()
        browser.shows("No connection to this node", "stale from n2")
        assert (browser.value("document.title")[:5], browser.complaints) == ("Stale", [])
        look("offline")
        n1.heal()
