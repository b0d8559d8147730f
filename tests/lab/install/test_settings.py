"""The shared settings on real nodes."""

import json

from lab.agents import PASSWORD, PROGRAM
from lab.node import daemon_argv
from lab.stories import PATIENT, assert_refused, noted
from lab.vm_stories import vms
from lab.waiting import wait_for

SHARED = "/etc/corolistener/corolistener.shared.toml"


def shown(node):
    return json.loads(node.cli("settings", "show", "--json").stdout)


def files_with(node, secret):
    """Return the files of a node that contain the secret. The lab's agent and its switch are not part of the product."""
    found = node.run(["grep", "-rlaF", "-D", "skip", secret, "/etc/corolistener", "/var/lib", "/var/log", "/run"], check=False)
    return set(found.stdout.split()) - {PROGRAM}


def test_an_agent_is_added_while_a_node_is_away(machine_can: None) -> None:
    with vms(fencing={**PATIENT, "agent": None}, cluster={"on_takeover": "keep"}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        n1.power_off()
        wait_for(
            lambda: made.capable(n2) and [each["member"] for each in shown(n2)["nodes"]] == [False, True, True], "n1 is away"
        )
        add = ("fence", "agent", "add", "n1,n2,n3", PROGRAM, "plug={node}", "passwd=-", "--then", "off")

        n3.path(PROGRAM).chmod(0o644)
        said = n2.cli(*add, input=f"{PASSWORD}\n", check=False).stderr
        assert said == f"corolistener: n3: {PROGRAM}: the file is not executable: run chmod +x; nothing was changed\n"
        assert not n2.path(SHARED).exists()
        n3.path(PROGRAM).chmod(0o755)
        done = n2.cli(*add, input=f"{PASSWORD}\n")
        assert done.stdout.startswith("version 1 of the shared settings is in force on 2 of 3 nodes\n")
        assert done.stderr == "corolistener: n1: away; fetches version 1 when it is back\n"

        with n2.popen(daemon_argv("settings", "set", "vms.max_per_node=9")) as other:
            done = n3.cli("settings", "set", "fencing.margin_ms=400")
        assert "n2, n3: /etc/corolistener/corolistener.toml overrides fencing.margin_ms" in done.stderr
        assert (other.returncode, shown(n3)["values"]) == (0, {"vms.max_per_node": 9, "fencing.margin_ms": 400})
        assert "n2, n3: to apply vms.max_per_node, run `systemctl restart corolistener`" in n3.cli("check", check=False).stdout
        assert "nothing is restarted: n1 is not a member" in assert_refused(n2, "settings", "restart")

        n1.power_on(start=True)
        wait_for(lambda: noted(n1, "shared-settings", version=3) and made.capable(n1), "n1 has fetched the settings")
        assert n1.path(SHARED).read_bytes() == n2.path(SHARED).read_bytes()
        assert "passwd=***" in n1.cli("fence", "agent", "list").stdout
        wait_for(lambda: json.loads(n1.cli("status", "--json").stdout)["acting"], "n1 is master again")
        n3.power_off()
        made.runs_on("web", n1, n2)
        assert made.proofs(n3) == {"agent"}
        assert {call.by for call in made.power.calls if call.action == "off"} == {1}

        n2.cli("journal", "save", "--no-redact")
        for node in (n1, n2):
            for path in files_with(node, PASSWORD):
                assert path == SHARED or path.startswith(("/var/lib/corolistener/settings/", "/var/lib/corolistener/last-good"))
                assert node.path(path).stat().st_mode & 0o777 == 0o600
        n2.power_off()
        wait_for(lambda: not json.loads(n1.cli("-l", "--json").stdout)["quorate"], "n1 has no quorum")
        assert "has no quorum; nothing was changed" in assert_refused(n1, "settings", "unset", "vms.max_per_node")
