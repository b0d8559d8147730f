"""A node dies, while a real Prometheus scrapes all nodes as the manual says, and `top` runs in a terminal."""

import shutil
import subprocess

import pytest

from lab import prometheus
from lab.node import daemon_argv
from lab.terminal import Terminal
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

TOKEN = "a-token-for-the-lab-and-nothing-else"


def serve(made: Vms) -> prometheus.Run:
    """Start `corolistener web` on all nodes, and Prometheus on a machine beside them. Return what runs a program there."""
    station, nodes = made.cluster.add_station(), made.cluster.nodes
    files = station.path("/tmp/prometheus")
    files.mkdir(parents=True)
    names = "subjectAltName=" + ",".join(f"IP:{node.address}" for node in nodes)
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=lab -keyout key -out ca -addext"
    subprocess.run([*make.split(), names], cwd=files, check=True, capture_output=True)
    (files / "token").write_text(TOKEN)
    (files / "token").chmod(0o600)
    for node in nodes:
        for name in ("key", "ca", "token"):
            shutil.copy(files / name, node.path(f"/etc/corolistener/{name}"))
        access = (
            "--certificate",
            "/etc/corolistener/ca",
            "--key",
            "/etc/corolistener/key",
            "--token-file",
            "/etc/corolistener/token",
        )
        node.start("web", daemon_argv("web", "--listen", node.address, *access))
    job = {
        "scheme": "https",
        "tls_config": {"ca_file": "ca"},
        "authorization": {"credentials_file": "token"},
        "static_configs": [{"targets": [f"{node.address}:5410" for node in nodes]}],
    }
    station.start("prometheus", prometheus.command(files, "/tmp/prometheus", job))
    ready = ["promtool", "query", "instant", f"http://{prometheus.ADDRESS}", "up"]
    wait_for(lambda: station.run(ready, check=False).returncode == 0, "Prometheus answers", every=0.5)
    return station.run


def test_a_node_dies_and_one_alert_fires(machine_can: None) -> None:
    if missing := [each for each in ("prometheus", "promtool", "tmux", "openssl") if shutil.which(each) is None]:
        pytest.skip(f"no {missing[0]} here")
    with vms(fencing={"agent": None}, timers={"token": 1500, "coefficient": 0}) as made:
        n1, n2, n3 = made.cluster.nodes
        run = serve(made)

        def all_say(expression: str, *values: float) -> None:
            wait_for(lambda: [value for _, value in prometheus.query(run, expression)] == [*values], expression, 90, 0.5)

        made.start("web", n3)
        all_say('corolistener_vms{state="running"}', 1, 1, 1)
        wait_for(lambda: not prometheus.firing(run), "no alert fires in a healthy cluster", every=0.5)
        all_say('ALERTS{alertstate="firing", alertname="CorolistenerProblem", code="failover-blocked"}', 1)  # no fence agents
        with Terminal("/tmp/tmux", n2.run) as terminal:
            terminal.type(*daemon_argv("top"))
            terminal.shows("1 VM: 1 running")
            n3.power_off()
            lost = [("CorolistenerNodeLost", "n3"), ("CorolistenerProofMissing", "n3"), ("CorolistenerVmsWaiting", "")]
            wait_for(lambda: prometheus.firing(run) == lost, "each alert fires once", 90, 0.5)
            all_say('corolistener_vms_waiting_longest_seconds{reason="no-proof"} > bool 1', 1, 1)
            terminal.shows("n3 - LOST", "web n3 lost", "waiting for proof")
            n1.cli("fence", "--confirm", "n3")
            terminal.shows("1 VM: 1 running", "loss of n3")
        wait_for(lambda: prometheus.firing(run) == lost[:1], "only the node is still missed", 90, 0.5)
        all_say("corolistener_takeover_seconds_count", 1, 1)
        all_say("corolistener_vm_downtime_seconds_count", 1, 1)
        all_say("corolistener_loop_delay_seconds_count > bool 0", 1, 1)
        empty = []
        for title, expression, legend in prometheus.dashboard("VMmanager"):
            found = prometheus.query(run, expression)
            assert all(name in labels for labels, _ in found for name in legend), expression
            empty += [title] * (not found)
        assert empty == ["Waiting VMs", "Failed links and storages", "Replica lag", "Replica lag in time"], (
            "no disk, no database"
        )
