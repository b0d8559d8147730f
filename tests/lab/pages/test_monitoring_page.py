"""The outputs of docs/guide/monitoring.md, on the README's pair."""

import pytest

from lab import manual
from lab.clients.test_notifications import await_one, listen
from lab.disk import Manner
from lab.pages.pair import await_protected, pair
from lab.typist import Typist

pytestmark = pytest.mark.long
OMITTED = {
    "top": ["bring it back; see `corolistener why node n2`", "consequences not all VMs can fail over"],
    "Find out what is wrong": [
        "- this half does not get the vote: this node cannot use the heartbeat disk: ... [arbiter-refused]",
        "- n1 cannot use the heartbeat disk [heartbeat-disk-lost]",
        "- n2 is unreachable [node-absent]",
        "- this node cannot go on alone: ... only if it is off and stays off, run `corolistener recover --without n2` ...",
    ],
}
"""For each section, the lines of its first command that the page leaves out."""


def first(heading):
    step = manual.steps("monitoring", heading)[0]
    return step._replace(shown=step.shown + OMITTED.get(heading, []))


def test_mail_a_failover_and_a_dead_switch(machine_can):
    with pair(watchdog_ms=None) as made, Typist(made.cluster.nodes) as typist:
        n1, n2 = made.cluster.nodes
        set_address, send_test, failing_test, set_relay = manual.steps("monitoring", "Notifications")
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
        await_protected(made)

        typist.type("corolistener settings set notify.delay_s=15")
        made.cluster.disk.set(Manner.HANGS, n1, n2)
        n1.cut()
        typist.repeat(first("Find out what is wrong"), limit_s=90)
        body = await_one(made.cluster, "mail", "no quorum on n1")["body"]
        assert body.splitlines()[2].strip().startswith("bring the network back")
        n1.heal()
        made.cluster.disk.set(Manner.WORKS, n1, n2)
        await_protected(made)
        made.runs_on("web", n1)
        typist.type(set_relay)
