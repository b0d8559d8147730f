"""The table of ports: what is in it, and how `check`, `init` and `join` verify it. tests/lab/install/test_join_fails.py has a
real firewall."""

import configparser
import dataclasses
import socket
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest

from corolistener.cli.checks import ports
from corolistener.cli.checks.findings import OK, WARNING
from corolistener.coroconf.tree import parse
from corolistener.effects.keys import certificates
from corolistener.errors import RequestRefused
from corolistener.host import reach
from corolistener.host.reach import Reached
from corolistener.settings.schema import Cluster, Settings, Vms

from .test_check import CONF, found

TOP = Path(__file__).resolve().parents[4]
MAN, PAGE = TOP / "docs/man/corolistener.8", TOP / "docs/guide/install.md"
HERE, OTHER = "127.0.0.1", "127.0.0.4"
PAIR = CONF[: CONF.index("\tnode {\n\t\tring0_addr: 203.0.113.8")].replace("203.0.113.4", OTHER) + "}\n"


@pytest.fixture
def listening(monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """The port of a program that listens on both addresses."""
    monkeypatch.setattr(ports, "remote_timeout_s", lambda: 60)
    with socket.create_server((HERE, 0)) as first, socket.create_server((OTHER, first.getsockname()[1])):
        yield first.getsockname()[1]


def test_each_link_and_each_migration_has_its_ports() -> None:
    links = CONF.replace("ring0_addr: 127.0.0.1", "ring0_addr: 127.0.0.1\n\t\tring1_addr: 10.1.0.1")
    moved = links.replace("\ttoken: 1000\n", "\tinterface {\n\t\tlinknumber: 1\n\t\tmcastport: 5500\n\t}\n")
    for settings, text, wanted in (
        (Settings(), CONF, "UDP 5405, TCP 5406"),
        (Settings(cluster=Cluster(pull_port=7000)), links, "UDP 5405, UDP 5406, TCP 7000"),
        (Settings(), moved, "UDP 5405, UDP 5500, TCP 5406"),
        (Settings(vms=Vms(uri="qemu:///system")), CONF, "UDP 5405, TCP 5406, TCP 16514, TCP 49152-49215"),
        (
            Settings(vms=Vms(uri="qemu:///system", migrate_uri="qemu+ssh://root@{address}/system")),
            CONF,
            "UDP 5405, TCP 5406, TCP 22, TCP 49152-49215",
        ),
        (
            Settings(vms=Vms(uri="qemu:///system", migrate_uri="qemu+tcp://{address}:99/system")),
            CONF,
            "UDP 5405, TCP 5406, TCP 99, TCP 49152-49215",
        ),
    ):
        assert ", ".join(map(str, ports.required_ports(settings, parse(text.encode())))) == wanted


def test_the_firewall_profiles_have_the_same_table():
    settings = Settings(vms=Vms(uri="qemu:///system", mirrors=True, shared_storage=("/dev/mirror",)))
    ring, *others = ports.required_ports(settings, parse(CONF.encode()))
    eight_links = ring._replace(last=ring.first + 7)
    wanted = [str(each).lower().split() for each in (eight_links, *others, *ports.mirror_ports(settings))]

    service = ElementTree.parse(TOP / "conf/firewalld/corolistener.xml")
    assert [[each.get("protocol"), each.get("port")] for each in service.iter("port")] == wanted
    profile = configparser.ConfigParser()
    profile.read(TOP / "conf/ufw/corolistener")
    listed = profile["corolistener"]["ports"].split("|")
    assert listed == [f"{numbers.replace('-', ':')}/{protocol}" for protocol, numbers in wanted]


def test_the_documents_have_the_same_table() -> None:
    text = MAN.read_text().replace("\\-", "-")
    section = text[text.index(".SH PORTS") :].partition(".SH FILES")[0]
    for port in ports.required_ports(Settings(vms=Vms(uri="qemu:///system")), parse(CONF.encode())):
        assert f".B {port}\n" in section
        assert f"| {port} |" in PAGE.read_text()


def test_ports_that_answer(listening: int) -> None:
    settings = Settings(cluster=Cluster(pull_port=listening))
    [finding] = ports.check_reachability(found(settings, conf=PAIR))
    assert (finding.level, finding.text) == (OK, f"the other nodes answer on TCP {listening}"), "corosync does not run here"


def test_a_port_on_which_no_program_listens(listening: int) -> None:
    migrate = f"qemu+tcp://{{address}}:{listening}/system"
    with socket.socket() as closed:
        closed.bind((OTHER, 0))
        settings = Settings(
            cluster=Cluster(pull_port=closed.getsockname()[1]), vms=Vms(uri="qemu:///system", migrate_uri=migrate)
        )
        [finding] = ports.check_reachability(found(settings, conf=PAIR))
    place = f"TCP port {settings.cluster.pull_port} of {OTHER} (b)"
    assert (finding.level, finding.text) == (WARNING, f"{place} is closed: corolistener does not run there")


@pytest.mark.parametrize(
    ("told", "level"),
    [
        ({"hypervisor": False, "vms": 0}, OK),
        ({"hypervisor": False, "vms": 1}, WARNING),
        ({"hypervisor": True, "vms": 0}, WARNING),
        ({"hypervisor": None, "vms": 0}, WARNING),
        ({"vms": 0}, WARNING),  # a daemon of 0.6.0
    ],
)
def test_a_node_without_vms_needs_no_libvirt(listening, told, level):
    with socket.socket() as closed:
        closed.bind((OTHER, 0))
        migrate = f"qemu+tls://{{address}}:{closed.getsockname()[1]}/system"
        settings = Settings(cluster=Cluster(pull_port=listening), vms=Vms(uri="qemu:///system", migrate_uri=migrate))
        status = {"vms": {"nodes": [{"id": 4, "why": "settings", **told}]}}
        findings = ports.check_reachability(dataclasses.replace(found(settings, conf=PAIR), status=status))
        assert {each.level for each in findings} == {level}


def test_libvirt_listens_but_this_node_has_no_certificate(
    listening: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certificates, "PKI", tmp_path)
    vms = Vms(uri="qemu:///system", migrate_uri=f"qemu+tls://{{address}}:{listening}/system")
    [finding] = ports.check_reachability(found(Settings(cluster=Cluster(pull_port=listening), vms=vms), conf=PAIR))
    assert f"{OTHER} (b): this node has no usable certificate" in finding.text
    assert "`corolistener config keygen --tls`" in finding.text


def test_a_port_that_is_taken_is_refused(listening: int) -> None:
    settings, document = Settings(cluster=Cluster(pull_port=listening)), parse(PAIR.encode())
    with pytest.raises(RequestRefused, match=rf"TCP port {listening} of {HERE}, .*: Address already in use; `ss -lnp`"):
        ports.refuse_taken(settings, document)
    with socket.socket() as free:
        free.bind((HERE, 0))
        port = free.getsockname()[1]
    ports.refuse_taken(Settings(cluster=Cluster(pull_port=port)), document)


def test_a_port_is_free_again_when_its_connections_have_ended() -> None:
    with socket.create_server((HERE, 0)) as server:
        place = server.getsockname()
        assert reach.probe_tcp_ports([place], 30) == {place: Reached.OPEN}
        server.accept()[0].close()
    assert reach.probe_tcp_ports([place], 30) == {place: Reached.CLOSED}
    address = ports.parse_ip_address(HERE)
    assert address is not None
    assert reach.why_port_unavailable(address, place[1], socket.SOCK_STREAM) == ""


def test_an_answer_counts_although_the_program_is_too_slow_to_see_it_in_time():
    with socket.create_server((HERE, 0)) as server:
        place = server.getsockname()
        answers = [reach.probe_tcp_ports([place], 1e-6)[place] for _ in range(20)]  # a busy kernel may be late too
    assert Reached.OPEN in answers
