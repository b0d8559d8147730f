"""The judge finds the false answers that 0.7.0 gave. This needs no nodes."""

import pytest

from lab.views.asking import Answer, Machines
from lab.views.judge import judge_answer

MACHINES = Machines(on={"n1", "n2"}, quorate={"n1", "n2"}, hosts={"db": "n1", "web": "n2", "shop": "n2"})


@pytest.mark.parametrize(
    ("trouble", "question", "text", "complaint"),
    [
        ("local_disk", "page /", "All is well", "says that all is well"),
        ("local_disk", "top --once", "tolerates  the loss of any node", "['shop'] would not fail over"),
        ("local_disk", "plan --lose n2", "web  n2  n1  2 GiB\n1 of 1 VM would go to other nodes", "says nothing of shop"),
        ("local_disk", "drain n2 --dry-run", "nothing would happen: no VM runs there", "['shop', 'web'] run there"),
        ("local_disk", "plan --any 1", "this node has no quorum, or its ledger is not open", "corosync has the quorum"),
        ("local_disk", "why vm shop", "shop is running on n1", "says that shop runs on n1"),
        ("local_disk_gone", "vm show shop", "only n2 has vdb: bring n2 back", "says 'bring n2 back'"),
        ("libvirtd_down", "why node n2", "n2 gets no VMs: excluded by its settings", "says 'its settings'"),
        ("libvirtd_down", "status", "web on n2 is in doubt", "does not name the cause"),
        ("bridge_loses_its_card", "drain n1 --dry-run", "db  n1  n2  2 GiB\nweb  n1  n2  2 GiB", "but ['db'] would go"),
    ],
)
def test_a_false_answer_is_found(trouble: str, question: str, text: str, complaint: str) -> None:
    complaints = judge_answer(trouble, MACHINES, Answer("n1", question, 0, text))
    assert any(complaint in each for each in complaints), complaints
