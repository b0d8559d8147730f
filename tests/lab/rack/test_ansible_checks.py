"""The checks of the example playbooks. Ansible evaluates them alone, on given facts and the status of simulated clusters.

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

EXAMPLES = manual.TOP / "docs/examples"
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


def task(playbook: str, name: str) -> str:
    """Return the text of a playbook's task whose name begins so."""
    text = (EXAMPLES / f"ansible-{playbook}.yml").read_text()
    return next(each for each in re.findall(r"(?ms)^    - .*?\n(?=\n|\Z)", text) if f"name: {name}" in each)


def passing_hosts(playbook: str, tasks: str, hosts: dict, directory: Path, *options: str) -> list[str]:
    """Run only these tasks with the playbook's variables, and return the hosts that get past them."""
    head, _ = (EXAMPLES / f"ansible-{playbook}.yml").read_text().split("  tasks:\n")
    report = "    - debug: msg=PASSED-{{ inventory_hostname }}\n"
    (directory / "inventory.json").write_text(json.dumps({"cluster": {"hosts": hosts}}))
    (directory / "check.yml").write_text(f"{head}  tasks:\n{tasks}{report}")
    environment = ["env", "LC_ALL=C.UTF-8", f"HOME={directory}"]
    words = [*environment, "ansible-playbook", "-c", "local", "-i", "inventory.json", "check.yml", *options]
    done = subprocess.run(words, cwd=directory, input="", capture_output=True, text=True, check=False)
    said = done.stdout + done.stderr
    assert done.returncode == 0 or '"assertion"' in said, said
    print(said)
    return re.findall(r"PASSED-([\w-]+)", done.stdout)


@pytest.mark.parametrize("cluster", [SHARED, MIRRORED])
def test_only_an_empty_host_of_a_working_cluster_reboots(cluster: str, tmp_path: Path) -> None:
    hosts = {name: {"status": status_of_n2(cluster, story, tmp_path / name)} for name, story in STORIES.items()}
    conditions = re.search(r"until:\n((?: +- .*\n)+)", task("update", "Check that this host is empty"))[1]
    end_unless_met = f"    - meta: end_host\n      when: not ({' and '.join(re.findall('- (.*)', conditions))})\n"
    assert passing_hosts("update", end_unless_met, hosts, tmp_path) == ["drained"]


@pytest.mark.parametrize(
    ("story", "passing"),
    [("advance 3s", ["n2"]), (DISARMED, []), ("order n1 policy web manage=no; advance 3s", [])],
    ids=["healthy", "disarmed", "an-unprotected-vm"],
)
def test_an_update_begins_only_if_it_harms_no_vm(story: str, passing: list[str], tmp_path: Path) -> None:
    hosts = {"n2": {"status": status_of_n2(SHARED, story, tmp_path / "n2")}}
    tasks = task("update", "Begin only") + task("update", "Take no unprotected")
    assert passing_hosts("update", tasks, hosts, tmp_path) == passing


@pytest.mark.parametrize(("limit", "passing"), [("n1,n2", ["n1", "n2"]), ("n1", [])])
def test_no_cluster_is_founded_without_an_answer_from_every_host(limit: str, passing: list[str], tmp_path: Path) -> None:
    fresh = {"settings": {"stat": {"exists": False}}}
    hosts = {"n1": fresh, "n2": fresh}
    assert sorted(passing_hosts("setup", task("setup", "Found no cluster"), hosts, tmp_path, "--limit", limit)) == passing


def test_the_inventory_founds_the_cluster_of_the_readme() -> None:
    options = re.search("init_options: (.*)", (EXAMPLES / "ansible-inventory.yml").read_text())[1]
    assert f"corolistener init --yes {options.replace('{{ share }}', '/srv/vms')}" in manual.commands("README", "Protect a VM")
