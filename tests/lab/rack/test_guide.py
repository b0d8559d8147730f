"""The commands of the guide that need a real host but no preparation, on both clusters of the README."""

import pytest
from project.guide import pages
from project.guide.situations import ON_BOTH_RACKS

from lab.rack.mirror_recipe import ThirdNodeRecipe
from lab.rack.recipe import Recipe
from lab.typist import Typist


def lines() -> list[str]:
    found = [each.line for each in pages.commands() if any(map(each.matches, ON_BOTH_RACKS))]
    return list(dict.fromkeys(found))


@pytest.mark.parametrize("recipe", [Recipe, ThirdNodeRecipe])
def test_each_command_succeeds_and_leaves_the_cluster_whole(recipe, package):
    with recipe(package) as rack, Typist(rack.nodes) as typist:
        rack.found()
        if recipe is Recipe:
            rack.shrink_vm()  # a stop of the daemon migrates it
        rack.await_short_watchdogs()
        for line in lines():
            typist.type(line)
            rack.settle()
            rack.await_short_watchdogs()
