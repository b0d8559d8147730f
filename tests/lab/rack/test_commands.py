"""The README's pair with the package and its VM: a gentle restart, and commands beside a held host."""

from lab.rack.recipe import Recipe
from lab.rack.test_hold import lose_daemon


def said(node, words):
    text = node.sh(f"corolistener {words} 2>&1 || echo status $?")
    print(f"{node.name}# corolistener {words}\n{text}")
    return text


def test_commands_mean_what_they_say(package):
    with Recipe(package) as rack:
        rack.found()
        rack.await_short_watchdogs()
        n1, n2 = rack.nodes
        starts = rack.witness.counts.starts
        n1.sh("virsh suspend web")
        assert said(n2, "vm restart web").endswith("web runs on n1")
        rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again")

        lose_daemon(n1)
        rack.wait_for(lambda: " held " in n2.sh("corolistener vm list", check=False), "n1 is held")
        rack.wait_for(lambda: "may run on without a daemon" in said(n2, "vm forget web"), "the master refuses")
        assert "during the hold" not in said(n2, "vm list")
        n1.sh("virsh snapshot-create-as web nightly --disk-only --no-metadata; sync")
        rack.wait_for(lambda: "during the hold" in n2.sh("corolistener vm list", check=False), "web is tied")
        boots = n1.boots()
        assert "web will wait" in said(n2, "fence n1")
        rack.wait_for(lambda: n1.boots() > boots, "the watchdog resets n1")
        n1.await_up()
        rack.wait_for(lambda: n1.succeeds("virsh domstate web | grep running"), "web runs on its own host")
        assert "web.nightly" in n1.sh("virsh domblklist web")
        assert not n2.succeeds("journalctl -u corolistener | grep vm-started")
        rack.witness.assert_no_step_back()
