"""Sizes, tags and filters of LVM."""

import pytest

from corolistener.effects.mirror.group import Volume, largest_mirror_size, lvm_config_overrides, meta_size, parse_volumes


def test_only_a_tag_makes_a_volume_ours():
    text = "  mirror-a|4194304||backup,corolistener.mirror=62ad,corolistener.serial=2\n  mirror-b|8388608|mirror-a|\n"
    assert parse_volumes(text) == {"mirror-a": Volume(4 << 20, "62ad", 2), "mirror-b": Volume(8 << 20, origin="mirror-a")}


@pytest.mark.parametrize("extent", [1 << 20, 4 << 20, 1 << 30])
@pytest.mark.parametrize("extents", [3, 32768, 1_000_001])
def test_the_largest_mirror_leaves_room_for_its_metadata(extent, extents):
    size = largest_mirror_size(extents * extent, extent)
    assert size > 0
    assert size % extent == 0
    assert size + meta_size(size) <= extents * extent


@pytest.mark.parametrize(
    ("configured", "expected"),
    [
        ("", ' global_filter=["r|^/dev/drbd|"]'),
        ('\tglobal_filter="r|sd[ab]|"', ' global_filter=["r|^/dev/drbd|","r|sd[ab]|"]'),
        ('\tglobal_filter=["r|sda|","a|.*|"]', ' filter=["r|^/dev/drbd|"]'),
    ],
)
def test_the_users_filter_stays(configured, expected):
    assert expected in lvm_config_overrides(f"devices {{\n{configured}\n}}\n")
