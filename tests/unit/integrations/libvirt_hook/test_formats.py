"""The shipped hook starts no VM that calls a qcow2 image raw. /dev/null stands for the mirror."""

import os
import subprocess
import sys

import pytest
from gate import TESTS
from support.broken_programs import FILTERS, break_programs, in_each_way


def started(root, driver, source, python=sys.executable, bus="virtio"):
    places = {"MARKS": root, "RUN": root, "LIBVIRT": root, "PYTHON": python, "PACKAGE": TESTS.parent}
    environment = os.environ | {f"COROLISTENER_{name}": str(path) for name, path in places.items()}
    disk = f"<disk><driver type='{driver}'/><source {source}/><target bus='{bus}'/></disk>"
    xml = f"<domain><name>web</name><devices>{disk}</devices></domain>"
    words = [TESTS.parent / "vmmgr_hooks/libvirt/qemu", "web", "start"]
    return subprocess.run(words, input=xml, env=environment, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize("source", ["dev='/dev/null'", "dev='/dev/../dev/null'", "file='/dev/null'"])
def test_only_a_marked_mirror_must_be_called_qcow2(tmp_path, source):
    assert started(tmp_path, "raw", source).returncode == 0
    (tmp_path / "mirror-web.qcow2").write_text("/dev/null")
    refused = started(tmp_path, "raw", source)
    assert refused.returncode == 1
    assert "--disk /dev/null,cache=none,driver.type=qcow2" in refused.stderr
    assert started(tmp_path, "qcow2", source).returncode == 0
    assert started(tmp_path, "raw", "dev='/dev/zero'").returncode == 0


def test_an_image_on_a_mirror_is_not_given_to_ide(tmp_path):
    (tmp_path / "mirror-web.qcow2").write_text("/dev/null")
    assert "IDE can lose a write" in started(tmp_path, "qcow2", "dev='/dev/null'", bus="ide").stderr
    assert started(tmp_path, "qcow2", "dev='/dev/null'", bus="sata").returncode == 0
    assert started(tmp_path, "qcow2", "dev='/dev/zero'", bus="ide").returncode == 0


def test_a_broken_python_prevents_no_start(tmp_path):
    assert started(tmp_path, "raw", "dev='/dev/null'", python="/bin/false").returncode == 0


@in_each_way
def test_broken_programs_do_not_skip_the_check(tmp_path, monkeypatch, status):
    monkeypatch.setenv("PATH", break_programs(tmp_path / "broken", FILTERS, status))
    (tmp_path / "mirror-web.qcow2").write_text("/dev/null")
    assert started(tmp_path, "raw", "dev='/dev/null'").returncode == 1
    assert started(tmp_path, "qcow2", "dev='/dev/null'").returncode == 0
