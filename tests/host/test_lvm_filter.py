"""Which filters of LVM hide a mirror."""

import pytest

from corolistener.core.model.mirrors import MIRRORS_MOST
from corolistener.effects.mirror import names
from corolistener.host import lvm_filter


@pytest.mark.parametrize(
    ("value", "hides"),
    [
        (lvm_filter.RULE, True),
        ('["a|^/dev/sd|","r/.*/"]', True),
        ('["r|/dev/zd.*|","r|drbd|"]', True),
        ('["r|drbd|","a|.*|"]', False),
        ('"r|/dev/zd.*|"', False),
        ('"r|(|"', False),
        ("", False),
    ],
)
def test_a_filter_is_judged(value, hides):
    assert lvm_filter.rejects(value) == hides


def test_our_rule_names_the_minors_of_mirrors():
    assert (names.device(0), names.device(MIRRORS_MOST - 1)) == ("/dev/drbd7400", "/dev/drbd7599")
