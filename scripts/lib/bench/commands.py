"""The processor time of commands that read the cluster, against the last release.

Three real nodes run a few VMs. The commands of both versions take turns on one node, and ask the same daemon. Both versions are
laid out as an installation, with their own launcher and with compiled bytecode. The time is that of the command's process,
user and system together. It leaves out the daemon's work for the answers.
"""

import compileall
import json
import shutil
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lab.cluster import CHECKOUT
from lab.node import daemon_argv

from bench import defaults, stopwatch
from bench.figures import Figure
from bench.peers import OURS, RELEASED, Progress

ROUNDS = 20
VMS = 4
GOALS = {"vm list": 0.5, "plan --lose 3": 0.5, "plan --any 1": 0.5, "status": None}
"""The commands, each with the highest ratio to the last release that reaches its goal."""
NOTE = f"Commands: the processor time of the command's process, on one of three nodes with {VMS} VMs. The versions take turns."


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure each command in both versions."""
    last = defaults.last_tree()
    # Each node has its own /tmp, so the installations are in .venv.
    with tempfile.TemporaryDirectory(dir=CHECKOUT / ".venv") as place, defaults.ours() as world:
        ours = install_tree(CHECKOUT, Path(place, "ours"))
        released = install_tree(last, Path(place, "released"))
        world.populate(world.node(3), VMS)
        node = world.node(1)
        for command, goal in GOALS.items():
            progress(command)
            words = daemon_argv(*command.split())[1:]
            argv = [sys.executable, "-I", stopwatch.__file__, "--processor", str(rounds), ours, *words, "--", released, *words]
            now, before = json.loads(node.run(argv, timeout=600).stdout)
            ratios = tuple(mine / its for mine, its in zip(now, before, strict=True))
            yield Figure(f"`{command}`, processor time: {OURS}", "ms", tuple(now), note=NOTE)
            yield Figure(f"`{command}`, processor time: {RELEASED}", "ms", tuple(before), note=NOTE)
            yield Figure(f"`{command}`, processor time: {OURS} : {RELEASED}", "×", ratios, median=goal, note=NOTE)


def install_tree(tree: Path, prefix: Path) -> str:
    """Install the package of a source tree under `prefix`, with the libraries of this environment. Return the program."""
    packages = prefix / "lib/python3/site-packages"
    shutil.copytree(tree / "corolistener", packages / "corolistener", ignore=shutil.ignore_patterns("__pycache__"))
    compileall.compile_dir(packages, quiet=1)
    (prefix / "bin").mkdir()
    (prefix / "bin/python3").symlink_to(sys.executable)
    for library in Path(sysconfig.get_path("purelib")).iterdir():
        if "corolistener" not in library.name and library.suffix != ".pth":
            (packages / library.name).symlink_to(library)
    return str(shutil.copy(tree / "scripts/corolistener", prefix / "bin"))
