"""The main figures. `python -m bench.headlines COMMIT` names those that are older than this commit.

scripts/release runs it before any tool is installed, so it imports only the standard library.
"""

import subprocess
import sys
import tomllib
from pathlib import Path

LAUNCH = "power loss → QEMU is launched on the other host"
RUNS = "power loss → the VM runs"
VM = "node killed → its VM runs"
ALL_RUN = "node killed → its ten VMs run elsewhere"
MEMORY = "memory at rest"
CPU = "CPU at rest"
WAKE_UPS = "wake-ups at rest"
TEN_VMS = "ten VMs"
ONE_VM = "one VM"
RECIPE = "storage/readme"
POWER_LOSS = "peers/power-loss"
DEFAULTS = "peers/defaults"
MANY_LOST = "peers/ten-vms"
AT_REST = "peers/at-rest"
HEADLINES = {
    RECIPE: (LAUNCH,),
    POWER_LOSS: (f"{RUNS}, defaults", f"{RUNS}, tuned", f"{RUNS}, equal timers"),
    DEFAULTS: (VM,),
    MANY_LOST: (ALL_RUN,),
    AT_REST: (f"{CPU}, {TEN_VMS}", f"{CPU}, {ONE_VM}", f"{MEMORY}, {TEN_VMS}"),
}


def name_older(release: str) -> None:
    """A figure from an unknown commit, or from one with uncommitted changes, counts as older."""
    runs = tomllib.loads(Path(__file__).with_name("figures.toml").read_text(encoding="utf-8"))
    for part, names in HEADLINES.items():
        commit = runs.get(part, {}).get("commit", "unknown")
        asked = subprocess.run(["git", "merge-base", "--is-ancestor", release, commit], capture_output=True, check=False)
        if asked.returncode == 0:
            continue
        for name in names:
            print(f'README.md: "{name}" is from {commit}, before the last release: run `scripts/bench --record {part}`')


if __name__ == "__main__":
    name_older(sys.argv[1])
