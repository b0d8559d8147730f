"""Each refusal that the hook gives without the daemon is in syslog."""

import re

import pytest

WARNING = r"<28>.{15} corolistener: "
"""The facility daemon, the priority warning, the time and our tag."""


@pytest.mark.parametrize("broken", [{}, {"PYTHON": "/nowhere"}, {"PACKAGE": "@"}], ids=["daemon", "python", "package"])
def test_a_refusal_for_want_of_an_answer_is_logged(machine, broken):
    machine.sh("mkdir corolistener; echo 'def (' >corolistener/__init__.py")
    status, said = machine.hook("migrate", **broken)
    [line] = machine.logged()
    assert status == 1
    assert re.fullmatch(WARNING + re.escape(said.removeprefix("corolistener: ").strip()), line)
    assert machine.hook("migrate", vm="other", **broken) == (0, "")
    assert not machine.logged()


def test_a_harmful_format_is_logged(machine):
    (machine.root / "mirror-web.qcow2").write_text("/dev/null")
    raw = "<devices><disk><driver type='raw'/><source dev='/dev/null'/></disk></devices>"
    assert machine.hook("start", raw, MARKS=machine.root)[0] == 1
    [line] = machine.logged()
    assert re.match(WARNING + "web does not start: /dev/null holds a qcow2 image", line)
