"""The wheel, installed outside the checkout as users do, has a program that starts, and its files."""

import os
import subprocess
import sys
import venv

from gate import TESTS

TOP = TESTS.parent


def test_the_wheel_installs_the_program_with_its_files(tmp_path):
    def run(*words):
        return subprocess.check_output(words, cwd=tmp_path, text=True, timeout=600)

    tracked = run("git", "-C", TOP, "ls-files").splitlines()
    run("sh", "-c", 'git -C "$0" ls-files -z | tar -C "$0" --null -T - -c | tar -x --one-top-level=source', TOP)
    run(sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "./source")
    [wheel] = tmp_path.glob("corolistener-*.whl")
    venv.create(tmp_path / "venv", symlinks=True)
    run(sys.executable, "-m", "pip", "--python", "venv/bin/python", "install", "-q", "--no-compile", wheel)

    assert run("venv/bin/corolistener", "--version").startswith("corolistener ")
    assert run("venv/bin/corolistener", "--help")
    shared = tmp_path / "venv/share/corolistener"
    hooks = [name for name in tracked if name.startswith("vmmgr_hooks/")]
    wanted = [*hooks, "conf/corolistener.toml", "conf/corolistener.service"]
    assert [name for name in wanted if not (shared / name).is_file()] == []

    environment = os.environ | {"COROLISTENER_DATABASE_DIRECTORY": str(tmp_path / "data")}
    words = [shared / "vmmgr_hooks/database", "health"]
    done = subprocess.run(words, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60)
    assert done.stdout == "the server is not running\n"
