"""The commands of the guide that need a real host but no preparation, on the README's cluster."""

from project.guide import pages
from project.guide.situations import ON_THE_RACK

from lab.rack.nfs_story import Before
from lab.typist import Typist

NEW_NAS = "^storage: n.# systemctl "
"""test_new_nas.py types these, because they leave the daemons stopped."""


def lines() -> list[str]:
    found = [each.line for each in pages.commands() if any(map(each.matches, ON_THE_RACK)) and not each.matches(NEW_NAS)]
    return list(dict.fromkeys(found))


def test_each_command_succeeds_and_leaves_the_cluster_whole(recipe):
    before = Before(recipe)
    with Typist(recipe.nodes) as typist:
        for line in lines():
            typist.type(line)
            recipe.settle()
            recipe.await_short_watchdogs()
    recipe.nodes[0].sh("systemctl disable --now corolistener-web")
    before.assert_unharmed()
