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
    assert lvm_filter.rejects_mirrors(value) == hides


def test_our_rule_names_the_minors_of_mirrors():
    assert (names.device(0), names.device(MIRRORS_MOST - 1)) == ("/dev/drbd7400", "/dev/drbd7599")


@pytest.mark.parametrize(
    ("main", "local", "rival"),
    [
        (b'devices {\n\t# global_filter = [ "a|.*|" ]\n}\n', lvm_filter.LINES, None),
        (b'devices {\n\tglobal_filter = [ "r|zd|" ]\n}\n', b"", None),
        (b'devices {\n\tglobal_filter = [ "r|zd|" ]\n}\n', lvm_filter.LINES, "lvm.conf"),
        (b"", lvm_filter.LINES + b'devices { global_filter=["r|zd|"] }', "lvmlocal.conf"),
    ],
)
def test_a_filter_of_the_user_beside_ours_is_found(tmp_path, monkeypatch, main, local, rival):
    for name, file, text in (("MAIN_CONF", "lvm.conf", main), ("CONF", "lvmlocal.conf", local)):
        monkeypatch.setattr(lvm_filter, name, tmp_path / file)
        (tmp_path / file).write_bytes(text)
    assert lvm_filter.find_conflicting_filter() == (rival and tmp_path / rival)
