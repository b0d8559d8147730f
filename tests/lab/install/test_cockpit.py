"""The page "Cluster" of the package, in Chromium and Debian's Cockpit.

The screenshots are left in the folder that SCREENSHOTS names, or in pytest's temporary directory. docs/cockpit.png is vms.png.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote
from xml.sax.saxutils import escape

import pytest

from lab.agents import PASSWORD, PROGRAM, HostPower, Power
from lab.cluster import Cluster, Host, wait_for
from lab.cockpit import ADDRESS, USER, Cockpit, add_administrator
from lab.cockpit import PASSWORD as LOGIN
from lab.hypervisor import domain_xml
from lab.install.test_install import form_pair
from lab.install.test_install_vms import running_vms, start_vm
from lab.install.test_package import exists, install
from lab.machine import SHARED
from lab.page import NO_BROWSER

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(NO_BROWSER), reason=NO_BROWSER)]

ODD = """--force "a" 'b' <script>$(id)+%41&"""
DARK, LIGHT = "rgb(13, 18, 27)", "rgb(243, 245, 249)"
PHONE = 390, 844
# Debian 13's Cockpit shows no console for a VM without a screen.
SCREEN = "<graphics type='vnc' autoport='yes' listen='127.0.0.1'/>"
# Records the words of each command that the page starts.
RECORD = """window.commands = [];
    cockpit.spawn = (spawn => (words, options) => (commands.push(words), spawn(words, options)))(cockpit.spawn); null"""


def button(action: str, subject: str) -> str:
    return f'[data-action="{action}"][data-subject="{quote(subject, safe="")}"]'


def console(vm: str) -> str:
    return f'[id="actions-vm-{quote(vm, safe="")}"] .console'


def homes(host: Host) -> dict[str, str]:
    """Return the host of each VM that runs and does not move."""
    vms = json.loads(host.run(["corolistener", "vm", "list", "--json"]).stdout)["vms"]
    return {vm["name"]: vm["node_name"] for vm in vms if vm["state"] == "running" and vm["to"] is None}


def sockets(host: Host) -> list[Path]:
    return list(host.path("/run").glob("corolistener-cockpit-*"))


def servers(host: Host) -> list[str]:
    return host.run(["pgrep", "--full", "web --socket"], check=False).stdout.split()


@pytest.fixture
def shots(tmp_path: Path) -> Path:
    folder = Path(os.environ.get("SCREENSHOTS", tmp_path))
    folder.mkdir(parents=True, exist_ok=True)
    return folder


@pytest.fixture
def hosts(rack: Cluster) -> list[Host]:
    return rack.add_hosts(2, "cockpit")


@pytest.fixture
def power(hosts: list[Host], package: Path) -> Iterator[Power]:
    """Make the README's pair. Its hosts can have no watchdog, so the lab's power switch fences them. Yield that switch."""
    first, second = hosts
    for each in hosts:
        install(each, package)
        add_administrator(each)
    form_pair(first, second)
    with HostPower(hosts) as switch:
        agent = f"corolistener fence agent add {first.name},{second.name} {PROGRAM} plug={{name}} passwd=- --then off"
        first.run(agent.split(), input=f"{PASSWORD}\n")
        yield switch


def define_and_start(host: Host, xml: str) -> None:
    host.path("/root/vm.xml").write_text(xml)
    host.run(["virsh", "define", "/root/vm.xml"])
    host.run(["virsh", "start", xml.split("<uuid>")[1].split("</uuid>")[0]])


def start_unprotected_vm(rack: Cluster, host: Host, name: str) -> None:
    image = f"/var/lib/libvirt/images/{name}.img"
    rack.storage.create_image(name)
    host.run(["cp", f"{SHARED}/{name}.img", image])
    define_and_start(host, domain_xml(name, image, kvm=False))


def open_tab(page: Cockpit, name: str) -> None:
    link = f"nav a[href='#/{name}']"
    page.press(link)
    wait_for(lambda: page.text(f"{link}[aria-current]"), f"the page /{name} is shown")


def photograph_both_sizes(page: Cockpit, shots: Path, name: str) -> None:
    page.screen(1280, 1000)
    page.photograph(shots / f"{name}.png")
    page.screen(*PHONE)
    wait_for(page.fits, f"{name} fits a phone")
    page.photograph(shots / f"{name}-390.png")
    page.screen()


def agree(page: Cockpit, question: str) -> None:
    page.shows(question, within="dialog[open]")
    page.press("#agree")


def close_report(page: Cockpit, tone: str, *parts: str) -> None:
    """Wait for a result. A tone of '' stands for a success with or without warnings."""
    report = f"#reports .{tone}" if tone else "#reports :is(.ok, .warn)"
    page.shows(*parts, within=report)
    page.press(f"{report} button")


def use_the_buttons_of_a_vm(page: Cockpit, rack: Cluster, first: Host, second: Host) -> None:
    page.in_page(RECORD)
    page.press(button("stop", "web"), clicks=2)
    page.shows("Stop web?", "Its power is not cut", within="dialog[open]")
    page.press("#cancel")
    page.press(button("restart", "web"))
    page.shows("Restart web?", within="dialog[open]")
    page.type_key("Escape", 27)
    wait_for(lambda: page.in_page("document.activeElement.id") == "restart-web", "the button has the focus again")
    assert page.in_page("commands") == []

    page.in_page(f"window.migrate = document.querySelector({json.dumps(button('migrate', 'web'))}), null")
    page.press(button("stop", "web"))
    agree(page, "Stop web?")
    close_report(page, "", "web is off")
    page.shows("Start", within="table.vms")
    assert page.in_page("migrate.dataset.action") == "migrate", "a refresh has given a button another command"
    page.press(button("start", "web"), clicks=2)
    page.in_page(f"document.querySelector({json.dumps(button('start', 'web'))})?.click()")
    open_tab(page, "events")  # the command outlasts the change of the page
    close_report(page, "", f"web runs on {first.name}")
    assert [words[2] for words in page.in_page("commands")] == ["stop", "start"]
    wait_for(lambda: rack.storage.counts("web").starts == 2, "the guest has booted")

    open_tab(page, "vms")
    page.press(button("restart", "web"))
    agree(page, "Restart web?")
    close_report(page, "", f"web runs on {first.name}")
    wait_for(lambda: rack.storage.counts("web").starts == 3, "the guest has booted again")

    page.press(button("migrate", "web"))
    page.shows("Migrate web?", within="dialog[open]")
    assert page.in_page("[...document.querySelector('dialog select').options].map(each => each.value)") == ["", second.name]
    page.in_page("document.querySelector('dialog select').selectedIndex = 1")
    page.press("#agree")
    close_report(page, "", f"web runs on {second.name}")
    assert page.in_page("commands.at(-1)") == ["corolistener", "vm", "migrate", "--to", second.name, "--", "web"]
    assert (homes(first)["web"], rack.storage.counts("web").starts) == (second.name, 3)


def drain_and_be_refused(page: Cockpit, rack: Cluster, first: Host, second: Host, shots: Path) -> None:
    before = homes(first)
    start_unprotected_vm(rack, second, "local")
    open_tab(page, "vms")
    page.shows("not protected", "/var/lib/libvirt/images")
    open_tab(page, "")
    page.press(button("drain", second.name))
    page.shows("1 of 4 VMs would stay", within="dialog[open]")
    page.shows("local", "stays", "not protected", "/var/lib/libvirt/images", within="#forecast tbody tr")
    page.shows("web", first.name, within="#forecast")
    photograph_both_sizes(page, shots, "drain")
    assert homes(first) == before
    page.press("#agree")
    close_report(page, "warn", f"{second.name} is in maintenance, but", "local")
    assert set(homes(first).values()) == {first.name}

    open_tab(page, "vms")
    page.press(button("migrate", "db"))
    agree(page, "Migrate db?")
    page.shows("maintenance", within="#reports .bad")
    photograph_both_sizes(page, shots, "refusal")
    close_report(page, "bad", "Migrate: db")
    open_tab(page, "")
    page.press(button("drain", first.name))
    page.shows(f"No VM can move off {first.name}", "no other node takes VMs", within="dialog[open]")
    assert page.count_visible("#agree") == 0
    photograph_both_sizes(page, shots, "drain-impossible")
    page.press("#cancel")
    second.run(["virsh", "destroy", "local"])
    second.run(["virsh", "undefine", "local"])

    page.press(button("end-maintenance", second.name))
    close_report(page, "", "is given VMs again")
    wait_for(lambda: homes(first) == before, "the VMs have returned", every=0.5)


def log_out_during_a_drain(page: Cockpit, first: Host, second: Host) -> None:
    before = homes(first)
    page.press(button("drain", second.name))
    page.in_page("""const reports = document.getElementById("reports");
        new MutationObserver(() => /no longer accepts|left on/.test(reports.innerText) && cockpit.logout(true))
            .observe(reports, {childList: true, subtree: true})""")
    agree(page, f"Drain {second.name}?")
    wait_for(lambda: not servers(first), "the session has ended")
    wait_for(lambda: homes(first) == dict.fromkeys(before, first.name), "the cluster has finished the drain", every=0.5)
    first.run(["corolistener", "maintenance", second.name, "off"])
    wait_for(lambda: homes(first) == before, "the VMs have returned", every=0.5)


def use_odd_names(page: Cockpit, rack: Cluster, first: Host) -> None:
    rack.storage.create_image("odd")
    rack.storage.image("odd").chmod(0o666)
    xml = domain_xml("odd", kvm=False).replace("<name>odd<", f"<name>{escape(ODD)}<")
    define_and_start(first, xml.replace("</devices>", f"{SCREEN}</devices>"))
    start_unprotected_vm(rack, first, "scratch")
    open_tab(page, "vms")
    page.shows(ODD, "not protected", "scratch", "/var/lib/libvirt/images")
    page.fill_in("[type=search]", "scrat")
    wait_for(lambda: page.count_visible("table.vms tbody tr") == 1, "the list is filtered")
    assert "scratch" in page.text("table.vms")
    page.fill_in("[type=search]", "'b' <script>$(id)+")
    wait_for(lambda: ODD in page.text("table.vms") and "scratch" not in page.text("table.vms"), "the list is filtered again")
    assert page.in_page("document.activeElement.value") == "'b' <script>$(id)+"
    page.press("table.vms a.name")
    page.shows(ODD, within="h1")
    page.press(button("stop", ODD))
    agree(page, f"Stop {ODD}?")
    close_report(page, "", f"{ODD} is off")
    assert ODD not in running_vms(first)
    assert page.in_page("document.querySelectorAll('body script').length") == 0
    first.run(["virsh", "destroy", "scratch"])


def follow_the_theme(page: Cockpit, shots: Path) -> None:
    def await_ground(colour: str) -> None:
        wait_for(lambda: page.in_page("getComputedStyle(document.body).backgroundColor") == colour, f"the ground is {colour}")

    def choose(style: str) -> None:
        """Do what Cockpit's menu does."""
        page.value(f"""localStorage.setItem("shell:style", "{style}");
            dispatchEvent(new CustomEvent("cockpit-style", {{detail: {{style: "{style}"}}}}))""")

    choose("dark")
    await_ground(DARK)
    page.photograph(shots / "dark.png")
    page.screen(dark=True)
    choose("light")
    await_ground(LIGHT)
    choose("auto")
    await_ground(DARK)
    page.screen()
    await_ground(LIGHT)


def go_stale(page: Cockpit, host: Host, other: Host, unit: str, banner: str, shots: Path) -> None:
    """Freeze a unit. For the browser, a frozen Cockpit is like a host without power: it does not even close the connection."""
    host.run(["systemctl", "kill", "--signal=STOP", unit])
    try:
        page.shows("does not answer", f"Open Cockpit on {other.name}", within=banner)
        link = page.in_page(f"document.querySelector('{banner} a').href")
        assert link == f"https://{other.address}:9090/corolistener"
        assert page.count_visible("[data-action], .verdict.ok, #reports .ok") == 0
        photograph_both_sizes(page, shots, f"stale-{unit}")
    finally:
        host.run(["systemctl", "kill", "--signal=CONT", unit])
    wait_for(lambda: page.count_visible("[data-action]"), "the buttons are back", every=0.5)


def find_the_person_in_the_history(page: Cockpit, host: Host, shots: Path) -> None:
    """The user has stopped web with its button before."""
    host.run(["runuser", "-u", USER, "--", "sudo", "-S", "corolistener", "vm", "restart", "dns"], input=f"{LOGIN}\n")
    open_tab(page, "events")
    page.shows(f"{USER} at {host.name} asked to stop web", f"{USER} at {host.name} asked to restart dns")
    page.photograph(shots / "events.png")


def outlast_failures(page: Cockpit, first: Host, second: Host, shots: Path) -> None:
    open_tab(page, "")
    go_stale(page, first, second, "cockpit", "#notice", shots)
    first.run(["systemctl", "restart", "corolistener"])
    first.run(["kill", *servers(first)])
    page.shows("Connecting again", within="#notice")
    page.shows(f"live from {first.name}", "2 of 2")
    second.power_off()
    page.shows("web", "mail", "shop", within="#node-1")
    page.shows(f"{second.name} is off", "over after", "5 of 5")
    page.photograph(shots / "dead-host.png")
    open_tab(page, "vms")
    page.press(button("start", ODD))
    close_report(page, "", f"{ODD} runs on {first.name}")


def test_everyday_work_needs_no_shell(rack: Cluster, hosts: list[Host], power: Power, shots: Path) -> None:
    first, second = hosts
    for name, host in (("web", first), ("db", first), ("dns", first), ("mail", second), ("shop", second)):
        start_vm(rack, host, name)

    with Cockpit(first) as page:
        page.log_in(administrative=False)
        page.shows("Turn on administrative access", "Limited access")
        page.screen(*PHONE)
        page.click("#toggle-menu")
        wait_for(lambda: "Limited access" in page.value("document.body.innerText"), "the menu Session has the switch")
        page.photograph(shots / "limited-390.png")
        assert (page.text("#page"), sockets(first)) == ("", [])
        assert page.in_page("runCommand(['vm', 'stop', 'web']).then(done => { window.problem = done.error.problem; }), 1")
        wait_for(lambda: page.in_page("window.problem") == "access-denied", "Cockpit refuses a command")

    with Cockpit(first) as page:
        page.log_in(administrative=True)
        log_out_during_a_drain(page, first, second)

    with Cockpit(first) as page:
        page.log_in(administrative=True)
        page.shows("All is well", "5 of 5", "No incident is recorded", f"live from {first.name}")
        page.photograph(shots / "healthy.png")
        assert [(each.stat().st_uid, each.stat().st_mode & 0o777) for each in sockets(first)] == [(0, 0o600)]
        open_tab(page, "vms")
        page.shows("Console", within="table.vms")
        page.screen(1200, 515)
        page.photograph(shots / "vms.png")
        page.screen()
        follow_the_theme(page, shots)
        link = page.in_page(f"document.querySelector({json.dumps(console('mail'))}).href")
        assert link == f"https://{second.address}:9090/machines#/vm?name=mail&connection=system"

        use_the_buttons_of_a_vm(page, rack, first, second)
        find_the_person_in_the_history(page, first, shots)
        drain_and_be_refused(page, rack, first, second, shots)
        use_odd_names(page, rack, first)
        outlast_failures(page, first, second, shots)
        assert [each for each in page.complaints if "corolistener" in each] == []

        page.press(console(ODD))
        machines = """document.querySelector('iframe[name$="/machines"]')?.contentDocument.body?.innerText ?? ''"""
        wait_for(lambda: all(each in page.value(machines) for each in (ODD, "Console")), "Cockpit shows the VM", every=0.5)
        page.photograph(shots / "console.png")

        (old,) = sockets(first)
        page.open(f"{ADDRESS}/corolistener")
        page.shows(f"live from {first.name}")
        wait_for(lambda: len(sockets(first)) == len(servers(first)) == 1 and not old.exists(), "one server is left")
        page.in_page("cockpit.dbus(null, {bus: 'internal'}).call('/superuser', 'cockpit.Superuser', 'Stop', []), null")
        page.shows("Turn on administrative access")
        assert page.text("#page") == ""
        wait_for(lambda: not sockets(first) and not servers(first), "the server has ended with the access")

    with Cockpit(first) as page:
        page.log_in(administrative=True)
        page.shows(f"live from {first.name}")
    wait_for(lambda: not sockets(first) and not servers(first), "the server has ended with the browser", every=0.5)


def test_a_removal_takes_the_page_out_of_cockpit(rack: Cluster, package: Path) -> None:
    (host,) = rack.add_hosts(1, "cockpit")
    install(host, package)
    assert "Cluster" in host.run(["cockpit-bridge", "--packages"]).stdout
    host.run(["dpkg", "--remove", "corolistener"])
    assert not exists(host, "/usr/share/cockpit/corolistener")
