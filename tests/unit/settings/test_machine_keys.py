"""What `config pull --settings` keeps."""

import tomllib

import pytest

from corolistener.errors import ConfigError
from corolistener.settings.machine_keys import merge_own_values

COPIED = b'[vms]\nmirror_group = "vg0"\nenabled = false\nmax_per_node = 3\n'


@pytest.mark.parametrize(("text", "values"), [('[vms]\nmirror_group = "vg1"', {"mirror_group": "vg1"}), ("", {}), ("[", {})])
def test_the_local_values_stay(tmp_path, text, values):
    (tmp_path / "own").write_text(text)
    assert tomllib.loads(merge_own_values(tmp_path / "own", COPIED).decode()) == {"vms": {"max_per_node": 3, **values}}


@pytest.mark.parametrize("copied", [b"", b"[", b"[vms] # ours\n"])
def test_a_file_without_them_is_copied_as_it_is(tmp_path, copied):
    assert merge_own_values(tmp_path / "missing", copied) == copied


def test_both_files_are_read_as_the_daemon_reads_them(tmp_path):
    (tmp_path / "own").write_bytes('[vms]\r\nmirror_group = "vg1"\r\n'.encode("utf-8-sig"))
    result = merge_own_values(tmp_path / "own", COPIED.decode().encode("utf-8-sig"))
    assert tomllib.loads(result.decode()) == {"vms": {"max_per_node": 3, "mirror_group": "vg1"}}


def test_the_values_of_a_file_in_another_encoding_are_not_overwritten(tmp_path):
    (tmp_path / "own").write_text('[vms]\nmirror_group = "vg1"\n', "utf-16")
    with pytest.raises(ConfigError, match="own: not UTF-8"):
        merge_own_values(tmp_path / "own", COPIED)
