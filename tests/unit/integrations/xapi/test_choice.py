"""The choice of the cluster stack and its errors, as a table of commands."""

import json
import shlex
from itertools import permutations
from pathlib import Path

import pytest

from corolistener.integrations.xapi import choice
from unit.cli.common.test_outputs import OUTPUTS, keys_found
from unit.cli.conftest import Type

TYPES = "--types nfs lvmoiscsi melio=melio gfs2=corosync,corolistener ocfs2=o2cb,corolistener odd=o2cb,corosync far=gone"
TABLE = [
    ("", "xhad", []),
    ("--srs a=nfs --default corolistener", "corolistener", []),
    ("--stack corolistener", "corolistener", []),
    ("--stack '' --clusters c=corosync", "corosync", []),
    ("--srs a=nfs b=melio", "melio", []),
    ("--srs b=melio --clusters c=corosync --default corolistener", "melio", []),
    ("--srs a=gfs2", "corolistener", []),
    ("--srs a=gfs2 --default corosync", "corosync", []),
    ("--srs a=gfs2 --default corolistener --clusters c=corosync", "corosync", []),
    ("--srs a=gfs2 --stack corosync", "corosync", []),
    ("--srs a=ocfs2 --default o2cb", "corolistener", []),
    ("--srs a=gfs2 b=ocfs2 --default corosync", "corolistener", []),
    ("--srs a=nfs b=melio --heartbeat b", "melio", []),
    ("--srs a=nfs --heartbeat a", "xhad", []),
    ("--srs a=nfs b=melio --heartbeat b a", "INCOMPATIBLE_STATEFILE_SR", ["melio"]),
    ("--srs a=nfs --stack corosync --heartbeat a", "INCOMPATIBLE_STATEFILE_SR", ["gfs2,lvmoiscsi"]),
    ("--stack foo", "UNKNOWN_CLUSTER_STACK", ["foo"]),
    ("--stack file", "UNKNOWN_CLUSTER_STACK", ["file"]),
    ("--stack ../stacks/xhad", "UNKNOWN_CLUSTER_STACK", ["../stacks/xhad"]),
    ("--stack ..", "UNKNOWN_CLUSTER_STACK", [".."]),
    ("--srs a=melio --stack foo", "UNKNOWN_CLUSTER_STACK", ["foo"]),
    ("--srs a=far", "UNKNOWN_CLUSTER_STACK", ["gone"]),
    ("--srs a=nfs b=melio --stack xhad", "CLUSTER_STACK_CONSTRAINT", ["b", "melio"]),
    ("--srs a=gfs2 b=ocfs2 --stack corosync", "CLUSTER_STACK_CONSTRAINT", ["b", "corolistener,o2cb"]),
    ("--clusters c=corosync --stack xhad", "CLUSTER_STACK_CONSTRAINT", ["c", "corosync"]),
    ("--plug b=melio --active xhad", "INCOMPATIBLE_CLUSTER_STACK_ACTIVE", ["melio"]),
    ("--plug b=melio --active ''", "INCOMPATIBLE_CLUSTER_STACK_ACTIVE", ["melio"]),
    ("--plug b=melio", None, []),
    ("--plug b=nfs --active melio", None, []),
    ("--plug b=gfs2 --active corosync", None, []),
    ("--srs a=gfs2 --plug b=melio", "CONFLICTING_CLUSTER_STACKS", ["a", "b"]),
    ("--srs a=gfs2 b=gfs2 c=melio", "CONFLICTING_CLUSTER_STACKS", ["a", "c"]),
    ("--srs a=gfs2 b=ocfs2 c=odd", "CONFLICTING_CLUSTER_STACKS", ["a", "b", "c"]),
    ("--clusters c=corosync d=melio", "CONFLICTING_CLUSTER_STACKS", ["c", "d"]),
    ("--srs a=tape", "UNKNOWN_SR_TYPE", ["a", "tape"]),
    ("--plug a=tape", "UNKNOWN_SR_TYPE", ["a", "tape"]),
    ("--heartbeat a", "UNKNOWN_SR", ["a"]),
]


@pytest.fixture
def choose(typed: Type, tmp_path: Path):
    stacks = tmp_path / "stacks"
    for name, supported in (("xhad", None), ("corolistener", None), ("melio", "melio\n"), ("corosync", "lvmoiscsi\n gfs2")):
        (stacks / name).mkdir(parents=True)
        if supported:
            (stacks / name / "ha_supported_srs").write_text(supported)
    (stacks / "file").touch()
    return lambda words: typed("xapi", "choose", "--root", str(stacks), *shlex.split(f"{TYPES} {words}"))


@pytest.mark.parametrize(("words", "result", "parameters"), TABLE)
def test_the_table(choose, words: str, result: str | None, parameters: list[str]) -> None:
    done = choose(f"{words} --json")
    told = json.loads(done.out)
    assert (told["error"] or told["stack"], told["parameters"], done.status) == (result, parameters, bool(parameters))
    assert keys_found("xapi choose", told) == {("xapi choose", key) for key in OUTPUTS["xapi choose"][1]}


def test_the_texts_name_both_facts(choose) -> None:
    assert choose("--srs b=melio") == (0, "melio, because SR b requires melio\n", "")
    for words, text in (
        ("--srs b=melio --stack xhad", "CLUSTER_STACK_CONSTRAINT: SR b requires melio, not xhad"),
        ("--plug b=melio --active ''", "SR b requires melio, but HA is on with xhad"),
        ("--srs a=nfs b=melio --heartbeat a", "SR a has the type nfs, but the state file of melio needs melio"),
        ("--srs a=gfs2 b=melio", "SR a requires corolistener or corosync, but SR b requires melio"),
    ):
        done = choose(words)
        assert (done.status, done.out, text in done.err, done.err.count("\n")) == (1, "", True, 1)


def test_the_order_of_the_input_does_not_matter() -> None:
    found = {
        choice.choose_stack(choice.Pool({"t": one, "u": other}, dict(srs)), dict.fromkeys("abc"))[0]
        for one in permutations("abc")
        for other in permutations("bc")
        for srs in permutations((("x", "t"), ("y", "u")))
    }
    assert found == {"b"}


@pytest.mark.parametrize(
    "words",
    ["--srs a", "--srs a=nfs a=melio", "--srs =nfs", "x=a,", "--stack 'a\nb'", "--active xhad", "--plug a=nfs --stack xhad"],
)
def test_bad_input_gets_one_line(choose, words: str) -> None:
    done = choose(words)
    assert (done.status in (1, 2), done.out, done.err.count("\n")) == (True, "", 1)


def test_a_root_that_is_missing_or_a_file(typed: Type, tmp_path: Path) -> None:
    assert "UNKNOWN_CLUSTER_STACK: xhad is not installed" in typed("xapi", "choose", "--root", f"{tmp_path}/no").err
    done = typed("xapi", "choose", "--root", __file__)
    assert (done.status, done.err.count("\n"), "ot a directory" in done.err) == (1, 1, True)
