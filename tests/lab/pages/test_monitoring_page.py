"""The outputs of docs/guide/monitoring.md, on a pair with a heartbeat disk."""

from functools import partial

import pytest

from lab import disk as lab_disk
from lab import manual
from lab.clients.test_notifications import await_one, listen
from lab.disk import Manner
from lab.fencing.test_arbiter import ready
from lab.texts import encrypted_conf
from lab.typist import Typist
from lab.vm_stories import vms

pytestmark = pytest.mark.long
CONF = partial(encrypted_conf, quorum="\ttwo_node: 1\n")
TIMERS = {"token": 3000, "coefficient": 0}
FENCING = {"agent": None, "watchdog_timeout_ms": 20_000}


def first(heading):
    return manual.steps("monitoring", heading)[0]


def test_mail_a_failover_and_a_dead_switch(machine_can):
    if reason := lab_disk.cannot():
        pytest.skip(f"no shared disk here: {reason}")
    options = {"conf": CONF, "timers": TIMERS, "fencing": FENCING, "disk": lab_disk.USUAL}
    with vms(2, dogs=True, **options) as made, Typist(made.cluster.nodes, {"lab": "VMmanager"}) as typist:
        n1, n2 = made.cluster.nodes
        ready(n1, n2)
        made.start("web", n2)
        set_address, send_test, failing_test, *_ = manual.steps("monitoring", "Notifications")
        typist.type(set_address)
        typist.type(failing_test, code=1)
        listen(made.cluster)
        typist.type(send_test)
        await_one(made.cluster, "mail", "test message")

        n2.power_off()
        made.runs_on("web", n1)
        typist.repeat(first("top"))
        typist.repeat(first("Incidents"))
        n2.power_on(start=True)
        ready(n1, n2)

        made.cluster.disk.set(Manner.HANGS, n1, n2)
        n1.cut()
        typist.repeat(first("Find out what is wrong"), limit_s=90)
        body = await_one(made.cluster, "mail", "no quorum on n1")["body"]
        assert body.splitlines()[2].strip().startswith("bring the network back")
        n1.heal()
        made.cluster.disk.set(Manner.WORKS, n1, n2)
        ready(n1, n2)
        made.runs_on("web", n1)
