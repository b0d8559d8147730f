"""The sizes that users type."""

import argparse

import pytest

from corolistener.cli.mirror import sizes


@pytest.mark.parametrize("text", ["20G", "20g", "20GiB", "20 GB", "20.00g", "20480M", "21474836480", "41943040s"])
def test_units_are_powers_of_1024(text):
    assert sizes.parse_size(text) == 20 << 30


@pytest.mark.parametrize(("text", "whole"), [("4097k", "5M"), ("1.5T", "1536G"), (".1G", "103M"), ("64T", "64T")])
def test_a_size_is_rounded_up(text, whole):
    assert sizes.format_exact(sizes.parse_size(text)) == whole


@pytest.mark.parametrize(
    ("texts", "why"),
    [
        (["", "20", "G", "-5G", "1,5G", "100%FREE", "9" * 5000], "with a unit"),
        (["0G", "3M", "65T", "1P"], "from 4M to 64T"),
        (["+5G"], "give the total size"),
    ],
)
def test_a_bad_size_is_explained(texts, why):
    for text in texts:
        with pytest.raises(argparse.ArgumentTypeError, match=why):
            sizes.parse_size(text)
