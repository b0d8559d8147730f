"""Writes `control.jsonl`: what the daemon of the importable corolistener answers, and what its commands print with --json.

    cd TREE; PYTHONPATH=TREE python record_control.py DIRECTORY

The daemon is the release's control server and core in its simulated cluster
(TREE/tests/unit/daemon/simulated.py). Each line is one step:

    {"story": [...]}                                      what happens to the cluster
    {"verb": ..., "args": ..., "frames": [...]}           a request, and the frames that answer it, without their id
    {"command": ..., "status": 0, "keys": [...]}          a command line, its exit status, and the shape of its JSON
"""

import base64
import contextlib
import io
import json
import socket
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from corolistener.cli import main

Step = dict[str, Any]

CONF = """\
totem {
    version: 2
    cluster_name: lab
    config_version: 3
}
quorum {
    provider: corosync_votequorum
}
nodelist {
    node {
        nodeid: 1
        name: n1
        ring0_addr: 10.0.0.1
        prio: 50
        replication: on
    }
}
"""
STORY = "# Two nodes.\n\nnodes 2\nboot\nsettle\nat 0ms power-off n2\nadvance 1s\n"
CLUSTER = (
    *("nodes 3", "vms boots=never watchdog=off agents memory=16G", "boot", "settle"),
    *("vm create web on n1", "vm create db memory=7G on n3", "vm create odd nodes=n3 on n3", "settle"),
)
CODES = {"state", "status", "role", "mode", "phase", "rewriting", "proof", "obstacle", "code", "source"}
"""The keys whose values are codes that programs compare."""
TYPES = {str: "string", int: "number", float: "number", bool: "boolean", dict: "object", list: "array", type(None): "null"}


def asks(verb: str, **args: object) -> Step:
    """Return the step that sends a request."""
    return {"verb": verb, "args": args}


def types(*commands: str) -> list[Step]:
    """Return the steps that run command lines. ROOT stands for a directory with the files of `files`."""
    return [{"command": each} for each in commands]


LOOK = [asks("status"), asks("vms"), asks("vms", most=0)]
SETTLE = {"story": ["advance 5s"]}
STEPS: list[Step] = [
    *LOOK,
    *(asks("vms", names=["web"]), asks("plan", lose=[3]), asks("plan", drain=3), asks("may-start", vm="db")),
    *(
        asks("info"),
        asks("nodes"),
        asks("services"),
        asks("vms", most=-1),
        asks("vm-start", vm="nothing"),
        asks("no-such-verb"),
    ),
    *types("-l --json", "status --json", "vm list --json", "vm show web --json", "plan --lose 3 --json", "node list --json"),
    *types("config log --json", "simulate ROOT/story --json", "vm show nothing", "no-such-verb", "config push ROOT/nothing"),
    *(asks("vm-set", vm="web", priority=5, together=["a"]), SETTLE, asks("vm-move", vm="web", to=2, live=True), SETTLE),
    *(asks("vm-stop", vm="web", force=True), SETTLE, asks("vm-start", vm="web", node=2), SETTLE),
    *(asks("node-edit", id=3, priority=1), {"story": ["advance 120s"]}, asks("config-revert", version=99)),
    *(asks("config-push", text=base64.b64encode(b"totem {\n").decode()), asks("node-remove", id=1), asks("join-token")),
    *(asks("maintenance", node=1, on=True, drain=False), {"story": ["agent n3 fails", "kill n3", "advance 20s"]}),
    *(*LOOK, *types("status --json", "node list --json"), asks("fence", node=3), asks("fence-confirm", node=3)),
    *({"story": ["advance 30s"]}, *types("vm show odd --json"), asks("panic", reason="smoke"), SETTLE, *LOOK),
    *(*types("status --json"), asks("recover"), SETTLE, asks("node-remove", id=3), {"story": ["advance 120s"]}),
    *(asks("node-add", address="10.0.0.9", name="n9"), asks("prepare-restart")),
]


def shape(value: Any, path: str = "") -> Iterator[str]:
    """Yield `path type` for each key in a JSON value, and `path = value` for each code."""
    if isinstance(value, list):
        for each in value:
            yield from shape(each, f"{path}[]")
    elif isinstance(value, dict):
        for key, each in value.items():
            here = f"{path}.{key}".removeprefix(".")
            yield f"{here} = {each}" if key in CODES and isinstance(each, str) else f"{here} {TYPES[type(each)]}"
            yield from shape(each, here)


def files(root: Path) -> None:
    """Write the settings, a corosync.conf and a story into the directory `root`."""
    paths = f'[paths]\nrun = "{root}/run"\nstate = "{root}/state"\n[vmmgr]\nconf = "{root}/vmmgr.conf"\n'
    cluster = f'[cluster]\ncorosync_conf = "{root}/corosync.conf"\nkey_file = "{root}/key"\n'
    for name, text in {"corolistener.toml": cluster + paths, "vmmgr.conf": "", "corosync.conf": CONF, "story": STORY}.items():
        (root / name).write_text(text, encoding="utf-8")


def typed(root: Path, command: str) -> tuple[int, str, str]:
    """Run a command line in this process. Return the exit status, stdout and stderr."""
    out, err = io.StringIO(), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        try:
            status = main(["--config", f"{root}/corolistener.toml", *command.replace("ROOT", str(root)).split()])
        except SystemExit as left:
            status = int(left.code or 0)
    return status, out.getvalue(), err.getvalue()


def documents(text: str) -> Iterator[Any]:
    """Yield the JSON values that follow each other in a text."""
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        yield value
        text = text[end:]


def exchange(root: Path, verb: str, args: Step) -> Iterator[Step]:
    """Send a request without the client library, and yield the frames that answer it."""
    body = json.dumps({"id": 1, "verb": verb, "args": args}).encode()
    with socket.socket(socket.AF_UNIX) as daemon:
        daemon.settimeout(60)
        daemon.connect(f"{root}/run/admin")
        daemon.sendall(len(body).to_bytes(4, "big") + body)
        with daemon.makefile("rb") as stream:
            frame: Step = {"progress": None}
            while "progress" in frame:
                frame = json.loads(stream.read(int.from_bytes(stream.read(4), "big")))
                assert frame.pop("id") == 1
                yield frame


def played(steps: Iterable[Step]) -> Iterator[Step]:
    """Carry out the steps, and yield each with its result."""
    from unit.daemon.simulated import simulated

    with tempfile.TemporaryDirectory() as directory, simulated(f"{directory}/run", *CLUSTER, me=2) as scene:
        files(root := Path(directory))
        scene.operators.unmanaged = lambda: [("printer", "it is not marked")]
        for step in steps:
            if "story" in step:
                scene.play(*step["story"])
                yield step
            elif "verb" in step:
                yield {**step, "frames": list(exchange(root, step["verb"], step["args"]))}
            else:
                status, out, _ = typed(root, step["command"])
                yield {**step, "status": status, "keys": sorted({key for each in documents(out) for key in shape(each)})}


if __name__ == "__main__":
    sys.path.insert(0, "tests")
    lines = (json.dumps(step, separators=(",", ":")) + "\n" for step in played(STEPS))
    Path(sys.argv[1], "control.jsonl").write_text("".join(lines), encoding="utf-8")
