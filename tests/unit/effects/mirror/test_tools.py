"""No failure of a program passes as a success."""

import asyncio
import contextlib

import pytest

from corolistener.effects.mirror import tools
from corolistener.errors import EffectError


def run(script, stdin=""):
    async def call():
        with contextlib.closing(tools.Tools()) as programs:
            return await programs.run("sh", "-c", script, stdin=stdin)

    return asyncio.run(call())


def test_a_program_gets_its_input():
    assert run("cat", "text") == "text"


@pytest.mark.parametrize("end", ["exit 1", "exit 11", "kill $$"])
def test_a_failure_is_reported_without_the_secret(end):
    with pytest.raises(EffectError, match=r"sh -c: refused$"):
        run(f"""echo refused >&2; echo "Command 'secret'" >&2; {end}""")


def test_a_program_that_hangs_has_failed(monkeypatch):
    monkeypatch.setattr(tools, "LIMIT_S", 0.05)
    with pytest.raises(EffectError, match="hangs"):
        run("exec sleep 60")
