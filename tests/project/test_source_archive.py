"""The source archive is a checkout without its history: the manual's installation by hand and the tests need all of it."""

import subprocess
import sys
import tarfile

import pytest

from project.repository import TOP


def test_the_source_archive_has_every_file_of_the_repository(tmp_path):
    if not (TOP / ".git").exists():
        pytest.skip("this checkout has no history")
    tracked = subprocess.check_output(["git", "ls-files"], cwd=TOP, text=True).splitlines()
    subprocess.run(["cp", "--parents", "--target-directory", tmp_path, *tracked], cwd=TOP, check=True)
    subprocess.run([sys.executable, "-B", "setup.py", "-q", "sdist", "--formats=tar"], cwd=tmp_path, check=True)
    (archive,) = (tmp_path / "dist").iterdir()
    with tarfile.open(archive) as tar:
        packed = {name.partition("/")[2] for name in tar.getnames()}
    assert sorted(set(tracked) - packed) == []
