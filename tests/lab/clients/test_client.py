"""The client library on real nodes: the examples of the documents, ports, events, barriers, notify.d and a quorum device."""

import asyncio
import re
import select
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import pytest
from bench import clients

from corolistener import client
from corolistener.client import Client, ClientError, Event, Message, RequestRefused, aio
from lab.cluster import CHECKOUT, Cluster, Node, wait_for
from lab.conftest import MakeCluster, raise_cluster
from lab.stories import CALM, FENCING, PATIENT, QUICK, await_settled, noted

LIMIT_S = 90
MANUAL = (CHECKOUT / "docs/reference/client.md").read_text()
ON_THE_PAGE = re.findall(r"```python\n([^`]*)```\n```text\n([^`]*)```", MANUAL)
PROGRAMS = [path.read_text() for path in sorted(CHECKOUT.glob("docs/examples/client_*.py"))]
EXAMPLES = ON_THE_PAGE + [(code, re.findall(r'It prints:\n([^"]*)"""', code)[0]) for code in PROGRAMS]
(DEVICE_EXAMPLE,) = [each for each in EXAMPLES if "quorum_device" in each[0]]
KEEP = {"cluster": {"on_takeover": "keep"}}
Connect = Callable[..., Client]


def run_dir(node: Node) -> str:
    return str(node.path("/run/corolistener"))


@pytest.fixture(scope="module")
def calm(machine_can: None) -> Iterator[Cluster]:
    """Three nodes that stay in their ring."""
    cluster = raise_cluster(True, True, settings={"fencing": PATIENT, "control": {"group": "nogroup"}}, **CALM)
    try:
        await_settled(cluster, cluster.node(1))
        yield cluster
    finally:
        cluster.down()


@pytest.fixture
def connect() -> Iterator[Connect]:
    """`connect(node, *ports)` returns a session that has subscribed and bound these ports."""
    with ExitStack() as stack:

        def connected(node: Node, *ports: int) -> Client:
            stack.enter_context(suppress(ClientError, RequestRefused))  # of the flush at the end
            session = stack.enter_context(client.connect(run_dir(node), LIMIT_S, "story"))
            session.subscribe()
            for port in ports:
                session.bind(port)
            return session

        yield connected


def until(session: Client, kind: str, **fields: object) -> list[Event]:
    """Return the events and messages up to the first of this kind with these fields."""
    seen = []
    for event in session.events(LIMIT_S, messages=True):
        seen.append(event)
        if event.kind == kind and all(getattr(event, name) == value for name, value in fields.items()):
            return seen
    raise AssertionError(f"no {kind} {fields} after {seen[-20:]}")


@contextmanager
def refusal(code: str) -> Iterator[None]:
    with pytest.raises(RequestRefused) as found:
        yield
    assert found.value.code == code, found.value


def await_waiter(session: Client, name: str) -> None:
    """Return when another program of this node waits at the barrier."""

    def waits() -> bool:
        with pytest.raises(RequestRefused) as found:
            session.barrier(name, count=128, timeout=0)
        return found.value.code == "address-in-use"

    wait_for(waits, f"a program waits at {name}")


def reach(session: Client, name: str, count: int | None = None) -> list[int] | str:
    """Return the result of a barrier, or the code of its refusal. Retries if `await_waiter` was in the way."""
    while True:
        try:
            return session.barrier(name, count, LIMIT_S)
        except RequestRefused as error:
            if error.code != "address-in-use":
                return error.code


def a_disallowed_node_has_no_ports(disallowed: Node, member: Node) -> None:
    """For lab/membership/test_disallowed, which has such a node: it takes hypervisors to keep a node disallowed."""
    with client.connect(run_dir(disallowed), LIMIT_S) as outside, client.connect(run_dir(member), LIMIT_S) as inside:
        inside.bind(40)
        outside.send(40, b"outside")
        for call in (outside.flush, lambda: outside.bind(40), lambda: outside.barrier("alone", 1)):
            with refusal("disallowed"):
                call()
        inside.send(40, b"inside")
        assert inside.receive(LIMIT_S).data == b"inside"


def test_the_examples_print_what_the_documents_show(calm: Cluster) -> None:
    assert len(ON_THE_PAGE) == MANUAL.count("```python")
    for code, shown in EXAMPLES:
        if (code, shown) != DEVICE_EXAMPLE:
            assert calm.node(1).run([sys.executable, "-c", code]).stdout == shown, code


def test_a_port_has_one_listener_on_a_node_and_is_known_everywhere(calm: Cluster, connect: Connect) -> None:
    n1, n2, n3 = calm.nodes
    three, one, two = connect(n3), connect(n1, 21), connect(n2, 21)
    until(three, "PORTOPENED", node=2, port=21)
    assert three.listeners(21) == [1, 2]
    assert [three.is_listening(node, 21) for node in ("n1", 3, 99)] == [True, False, False]
    with refusal("address-in-use"):
        connect(n1, 21)
    assert ("story", [21]) in [(each["name"], each["ports"]) for each in connect(n1).request("services")["services"]]
    largest = bytes(range(256)) * 256
    three.send(21, largest, "n2")
    three.send(21, b"")
    assert [each.receive(LIMIT_S) for each in (one, two, two)] == [
        Message(port=21, node=3, uid=0, data=data) for data in (b"", largest, b"")
    ]
    one.unbind(21)
    until(three, "PORTCLOSED", node=1, port=21)
    with refusal("not-bound"):
        one.unbind(21)
    with refusal("not-permitted"), client.connect_admin(run_dir(n1), LIMIT_S) as admin:
        admin.send(21, b"")


def test_all_see_a_killed_listener_after_its_last_message(calm: Cluster, connect: Connect) -> None:
    others = [connect(node, 22) for node in calm.nodes[1:]]
    program = "import os, corolistener.client as c; s = c.connect(timeout_s=90); s.bind(22)\n"
    program += "for n in range(300): s.send(22, b'%d' % n)\nos.kill(os.getpid(), 9)"
    calm.node(1).run([*clients.USERS["another user"], sys.executable, "-c", program], check=False)
    for session in others:
        got = [(each.uid, int(each.data)) for each in until(session, "PORTCLOSED", node=1, port=22) if each.kind == "MESSAGE"]
        assert got == [(65534, number) for number in range(300)]
        assert session.listeners(22) == [2, 3]


def test_ten_thousand_messages_have_one_order_and_cost_no_lease(calm: Cluster) -> None:
    before = [noted(node, "lease-ended") for node in calm.nodes]
    clients.talk(calm, "ports", 3334)
    clients.talk(calm, "ports", 30, 65536)
    assert [noted(node, "lease-ended") for node in calm.nodes] == before


def test_the_bench_measures(calm: Cluster) -> None:
    assert all(min(figure.values) > 0 for figure in clients.measured(calm, 1, True, print))


def test_barriers(calm: Cluster, connect: Connect) -> None:
    sessions = [connect(node) for node in calm.nodes]
    with ThreadPoolExecutor() as pool:
        for passed in pool.map(lambda each: [reach(each, "again") for _ in range(10)], sessions):
            assert passed == [[1, 2, 3]] * 10
        assert list(pool.map(lambda each: reach(each, "two", 2), sessions[1:])) == [[2, 3]] * 2

    async def cancelled() -> None:
        async with await aio.connect(run_dir(calm.node(1)), LIMIT_S) as session:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(session.barrier("two", 2), 0.3)
            await session.bind(23)  # is delivered after the withdrawal
            with refusal("timeout"):
                sessions[1].barrier("two", 2, 0.3)

    asyncio.run(cancelled())


def test_a_restarted_daemon_learns_ports_and_barriers(calm: Cluster, connect: Connect) -> None:
    n1, _, n3 = calm.nodes
    one, three = connect(n1, 24), connect(n3, 24)
    three.fileno()
    n3.kill_daemon()
    seen = until(one, "PORTCLOSED", node=3, port=24)
    assert select.select([three], [], [], LIMIT_S)[0]
    with pytest.raises(ClientError, match="hung up"):
        list(three.events())
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(reach, connect(n1), "late", 2)
        await_waiter(one, "late")
        n3.start_daemon()
        await_settled(calm, n1)
        assert connect(n3).listeners(24) == [1]
        assert reach(connect(n3), "late", 2) == waiting.result() == [1, 3]
    assert not {"STATECHANGE", "MASTER"} & {event.kind for event in [*seen, *one.events(0)]}


def test_admin_calls(calm: Cluster, connect: Connect) -> None:
    n1, n2, _ = calm.nodes
    voter = connect(n2)
    with client.connect_admin(run_dir(n2), LIMIT_S) as admin, ThreadPoolExecutor() as pool:
        assert (admin.node().name, admin.node("n1").role, admin.quorum_device()) == ("n2", "master", None)
        assert client.Info.__annotations__.keys() <= vars(admin.info()).keys()
        assert client.Node.__annotations__.keys() <= vars(admin.node()).keys()
        with refusal("not-configured"):
            admin.register_quorum_device("disk", 1)
        admin.set_debug("core", "info")
        leaving = pool.submit(admin.leave)
        until(voter, "TRY_SHUTDOWN", forced=False, removed=False)
        assert voter.reply_shutdown(False, "a backup runs")
        assert "a backup runs" in str(leaving.exception())
        until(voter, "SHUTDOWN_CANCELLED")
        until(voter, "CONFIG_UPDATE", version=admin.set_votes("n3", 2))
        await_settled(calm, n1)
        assert admin.set_votes(3, 1) <= admin.set_expected(3)
        with pytest.raises(RequestRefused, match="version"):
            admin.reload()


def test_a_master_is_cut_off_returns_and_loses_its_corosync(make_cluster: MakeCluster, connect: Connect) -> None:
    cluster = make_cluster(daemons=True, settings={**FENCING, **KEEP}, **QUICK)
    n1, n2, n3 = cluster.nodes
    await_settled(cluster, n1)
    script = n3.path("/etc/corolistener/notify.d/10-members")
    script.parent.mkdir(mode=0o755)
    script.write_text(re.findall(r"```sh\n([^`]*)```", MANUAL)[0])
    script.chmod(0o755)
    one, two = connect(n1, 30), connect(n2, 30)
    masters, states = connect(n2), connect(n2)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(reach, connect(n2), "all")
        await_waiter(two, "all")
        n1.cut(carrier=True)
        assert waiting.result() == "member-lost"
    until(two, "PORTCLOSED", node=1)
    until(masters, "MASTER", node=2)
    until(states, "STATECHANGE", quorate=True, members=[2, 3], left=[1], joined=[])
    until(one, "STATECHANGE", quorate=False, members=[1])
    written = n3.path("/var/log/members.log")
    wait_for(lambda: written.exists() and "quorate: 1, left: 1\n" in written.read_text(), "notify.d has run")
    wait_for(lambda: noted(n3, "notify-ran", event="STATECHANGE", exit=0), "its exit code is in the log")

    def sent_until_back() -> bool:
        with suppress(RequestRefused):
            one.send(30, b"back")
        return two.is_listening(1, 30)

    n1.heal()
    wait_for(sent_until_back, "the port is open again", every=0.005)
    assert "MESSAGE" not in [event.kind for event in until(two, "PORTOPENED", node=1)]
    with suppress(RequestRefused):
        one.flush()
    await_settled(cluster, n1)
    list(one.events(0))
    with client.connect_admin(run_dir(n2), LIMIT_S) as admin:
        admin.kill("n1")
    until(one, "STATECHANGE", members=[])
    one.send(30, b"lost")
    until(one, "SEND_REFUSED", code="no-corosync")
    with refusal("no-corosync"):
        one.send(30, b"lost")
    wait_for(lambda: n1.pid("corosync") is None, "corosync has ended")
    n1.start_corosync()
    until(two, "PORTCLOSED", node=1)
    until(two, "PORTOPENED", node=1)
    await_settled(cluster, n1)
    two.send(30, b"again")
    until(one, "MESSAGE", data=b"again")
    n3.pause_daemon()  # it stays in the CPG group
    assert reach(two, "all") == "member-lost"


def test_a_quorum_device_breaks_a_tie_until_it_falls_silent(make_cluster: MakeCluster) -> None:
    device = "\tdevice {\n\t\tmodel: own\n\t\tvotes: 1\n\t\ttimeout: 4000\n\t}\n"
    cluster = make_cluster(daemons=True, nodes=2, quorum=device, settings=FENCING, **QUICK)
    n1, n2 = cluster.nodes
    wait_for(lambda: n1.cli("wait", "-q", check=False).returncode == 0, "the daemon is quorate")
    assert n1.run([sys.executable, "-c", DEVICE_EXAMPLE[0]]).stdout == DEVICE_EXAMPLE[1]
    with client.connect_admin(run_dir(n1), LIMIT_S) as admin:
        with refusal("no-device"):
            admin.poll_quorum_device(True)
        with refusal("bad-request"):
            admin.register_quorum_device("tie-breaker", 2)
        admin.register_quorum_device("tie-breaker", 1)
        with refusal("address-in-use"):
            admin.register_quorum_device("another")
        n2.cut(carrier=True)
        wait_for(lambda: not admin.poll_quorum_device(True), "a yes from before the split does not count", every=0.2)
        assert admin.quorum_device().members == [1]
        wait_for(lambda: admin.poll_quorum_device(True) and (info := admin.info()).votes == 2 and info.quorate, "quorum")
        wait_for(lambda: not n2.quorate(), "the other side has no quorum")
        wait_for(lambda: not admin.quorum_device().voting and not admin.quorate(), "silence takes the vote away")
