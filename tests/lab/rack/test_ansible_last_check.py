"""The update playbook's last check before a reboot: Ansible evaluates it on the status of simulated clusters.

This needs no rack, but only the rack's setup installs Ansible.
"""

import contextlib
import io
import json
import re
import subprocess
from pathlib import Path

import pytest
from project.guide.clusters import MIRRORED, SHARED, Desk, Site
from project.guide.situations import DISARMED, DRAINED
from project.guide.test_commands import SETTINGS

from corolistener.cli import main
from lab import manual

PLAYBOOK = manual.TOP / "docs/examples/ansible-update.yml"
STORIES = {
    "drained": DRAINED,
    "a-vm-stays": "order n1 maintenance n2 stay; advance 15s",
    "an-error": f"{DRAINED}; {DISARMED}",
    "n1-is-held": f"{DRAINED}; daemon-kill n1; advance 20s",
}


def status_of_n2(cluster: str, story: str, root: Path) -> dict:
    """Return the result of `status --json` as Ansible registers it."""
    site = Site(cluster, "n2")
    site.play(story)
    root.mkdir()
    settings = root / "corolistener.toml"
    settings.write_text(SETTINGS.format(root=root))
    with Desk(site, "n2").open(root / "run"), contextlib.redirect_stdout(io.StringIO()) as output:
        code = main(["--config", str(settings), "status", "--json"])
    return {"rc": code, "stdout": output.getvalue()}


def last_check_alone() -> str:
    """Return a playbook with the example's variables, which prints PASSED if the check passes."""
    head, tasks = PLAYBOOK.read_text().split("  tasks:\n")
    conditions = re.search(r"until:\n((?: +- .*\n)+)", tasks)[1]
    task = f"    - debug: msg=PASSED-{{{{ inventory_hostname }}}}\n      become: false\n      when:\n{conditions}"
    return f"{head}  tasks:\n{task}"


@pytest.mark.long
@pytest.mark.parametrize("cluster", [SHARED, MIRRORED])
def test_only_an_empty_host_of_a_working_cluster_reboots(cluster: str, tmp_path: Path) -> None:
    hosts = {name: {"status": status_of_n2(cluster, story, tmp_path / name)} for name, story in STORIES.items()}
    (tmp_path / "inventory.json").write_text(json.dumps({"cluster": {"hosts": hosts}}))
    (tmp_path / "check.yml").write_text(last_check_alone())
    words = [
        "env",
        "LC_ALL=C.UTF-8",
        f"HOME={tmp_path}",
        "ansible-playbook",
        "-c",
        "local",
        "-i",
        "inventory.json",
        "check.yml",
    ]
    done = subprocess.run(words, cwd=tmp_path, input="", capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.findall(r"PASSED-([\w-]+)", done.stdout) == ["drained"]
