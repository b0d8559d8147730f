"""The shell code of the packages and of libvirt-guests' drop-in, with broken programs. Its paths lead into a directory."""

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from released import trees
from support.broken_programs import FILTERS, break_programs, in_each_way

from corolistener.core.model.levels import OLDEST_MEMBER, OLDEST_RELEASE, PROTOCOL
from corolistener.host import sleep

CHECKOUT = Path(__file__).parents[2]
HOOK = CHECKOUT / "vmmgr_hooks/libvirt/qemu"


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


def run(root: Path, script: str, status: int, *words: str) -> subprocess.CompletedProcess[str]:
    moved = re.sub(r"(?<![\w}])/(etc|usr|run)/", rf"{root}/\1/", script)
    environment = {"PATH": break_programs(root / "bin", FILTERS, status)}
    return subprocess.run(["sh", "-c", moved, "sh", *words], env=environment, capture_output=True, text=True, timeout=60)


@in_each_way
def test_libvirt_guests_sees_exactly_the_unmanaged_vms(tmp_path: Path, status: int) -> None:
    drop_in = (CHECKOUT / "conf/libvirt-guests.service.d/corolistener.conf").read_text().replace("\\\n", " ")
    script = shlex.split(drop_in.rpartition("ExecStop=")[2])[2]
    write(tmp_path / "usr/libexec/libvirt-guests.sh", "echo $(virsh list --uuid); virsh domname 11")
    write(tmp_path / "bin/virsh", '#!/bin/sh\n[ "$1" = list ] && printf "1\\n11\\n2\\n\\n" || echo web')
    assert run(tmp_path, script, status).stdout == "1 11 2\nweb\n"
    write(tmp_path / "etc/libvirt/hooks/qemu.d/corolistener", HOOK.read_text().replace("/var/lib/corolistener", str(tmp_path)))
    write(tmp_path / "managed", "11\nweb\n")
    assert run(tmp_path, script, status).stdout == "1 2\nweb\n"


@in_each_way
@pytest.mark.parametrize(
    ("settings", "refused"),
    [('[database] # ours\n  directory = "/a"', True), ('[database]\n# directory = "/a"\n[other]\ndirectory = "/a"\n', False)],
    ids=["database", "none"],
)
def test_no_upgrade_without_the_driver_of_the_database(tmp_path: Path, settings: str, refused: bool, status: int) -> None:
    write(tmp_path / "etc/corolistener/corolistener.toml", settings)
    done = run(tmp_path, (CHECKOUT / "debian/corolistener.preinst").read_text(), status, "upgrade")
    assert (done.returncode, "python3-psycopg2" in done.stderr) == (refused, refused)


SYSTEMCTL = """#!/bin/sh
case "$*" in
"is-active corolistener.service") echo {daemon}; [ {daemon} = active ] ;;
"--quiet is-active corosync.service") [ {corosync} = active ] ;;
*) echo "unexpected: systemctl $*" >&2 ;;
esac
"""
each_package = pytest.mark.parametrize("kind", ["deb", "rpm"])


def start_upgrade(root, kind, version, *, daemon="active", corosync="active", level=OLDEST_MEMBER, lease=True, replaces=True):
    """Run the first script of a package on a host with this version, and return its refusal, or "".

    `level` and `lease` are the daemon's answer, and the level "" stands for none.
    `replaces` is False if the version was removed, or never installed.
    """
    (root / "run/systemd/system").mkdir(parents=True, exist_ok=True)
    write(root / "bin/systemctl", SYSTEMCTL.format(daemon=daemon, corosync=corosync))
    nodes = [{"id": 1, "name": "n1"}, {"id": 3, "name": "third"}, {"id": 12, "name": "n12"}, {"id": 13, "name": "n13"}]
    status = {"protocol": 1, "level": level, "held_back_by": [3, 12], "lease": {"valid": lease}, "nodes": nodes}
    answer = json.dumps(status, indent=2)
    write(root / "bin/corolistener", "#!/bin/sh\nexit 1" if level == "" else f"#!/bin/sh\necho '{answer}'")
    for name in ("py3compile", "getent"):
        write(root / "bin" / name, "#!/bin/sh\n")
    if kind == "deb":
        script = (CHECKOUT / "debian/corolistener.preinst").read_text()
        done = run(root, script, 127, "upgrade" if replaces else "install", version)
    else:
        script = (CHECKOUT / "rpm/corolistener.spec").read_text().partition("%pre\n")[2].partition("\n%post")[0]
        record = f"usr/lib/corolistener/lib/python3.11/site-packages/corolistener-{version.replace('~', '.')}.dist-info"
        (root / record).mkdir(parents=True)
        done = run(root, script.replace("%%", "%"), 127, "2" if replaces else "1")
    assert (done.returncode, done.stdout) == (bool(done.stderr), "")
    return done.stderr


@each_package
@pytest.mark.parametrize(
    ("version", "refused"),
    [("0.1.0", True), ("0.7.1~dev3100+g1234567", True), ("0.8.1~dev0", False), ("0.10.0", False), ("10.6.0", False)],
)
def test_a_running_member_skips_no_release(tmp_path, kind, version, refused):
    assert ("not upgraded: this host runs" in start_upgrade(tmp_path, kind, version)) == refused


@each_package
@pytest.mark.parametrize(
    ("host", "refused"),
    [
        ({"daemon": "activating"}, True),
        ({"daemon": "failed"}, True),
        ({"daemon": "failed", "corosync": "inactive"}, False),
        ({"daemon": "inactive"}, False),
        ({"replaces": False}, False),
    ],
    ids=["restarting", "held", "failed-and-stopped", "stopped", "removed-or-new"],
)
def test_only_a_member_of_a_running_cluster_is_refused(tmp_path, kind, host, refused):
    assert bool(start_upgrade(tmp_path, kind, "0.4.1", **host)) == refused


@each_package
@pytest.mark.parametrize("level", [None, "", 100], ids=["no-view", "no-answer", "later"])
def test_a_daemon_that_names_no_older_member_is_upgraded(tmp_path, kind, level):
    assert start_upgrade(tmp_path, kind, "99.0", level=level) == ""


@each_package
def test_the_refusal_names_the_older_members(tmp_path, kind):
    refusal = start_upgrade(tmp_path, kind, OLDEST_RELEASE, level=OLDEST_MEMBER - 1)
    assert f"another member runs a release before {OLDEST_RELEASE} (third, n12), and" in refusal


@each_package
def test_a_host_that_an_old_daemon_has_cost_its_lease_is_upgraded(tmp_path, kind):
    """The upgraded members leave out a daemon that follows an old one, and `status` advises this upgrade."""
    assert start_upgrade(tmp_path, kind, OLDEST_RELEASE, level=OLDEST_MEMBER - 1, lease=False) == ""


@each_package
def test_the_oldest_member_has_the_previous_level_for_the_daemon_and_the_packages(tmp_path, kind):
    """This fails when a released protocol level is left, until the floor is raised (CONTRIBUTING.md#a-new-protocol-level)."""
    levels = {each.version: each.level for each in trees.numbered_releases()}
    assert max(level for level in levels.values() if level < PROTOCOL) == OLDEST_MEMBER == trees.previous_level()
    assert next(version for version, level in levels.items() if level == OLDEST_MEMBER) == OLDEST_RELEASE
    for version, level in levels.items():
        of_host = start_upgrade(tmp_path / version / "host", kind, version)
        of_member = start_upgrade(tmp_path / version / "member", kind, OLDEST_RELEASE, level=level)
        for refusal in (of_host, of_member):
            assert (f"install {OLDEST_RELEASE} on all hosts" in refusal) == (level < OLDEST_MEMBER), version


def test_both_packages_refuse_alike():
    pattern = r"(?ms)^refuse_to_skip_a_release\(\) \{$.*?^\}$"
    (function,) = re.findall(pattern, (CHECKOUT / "debian/corolistener.preinst").read_text())
    assert function.replace("%", "%%") in (CHECKOUT / "rpm/corolistener.spec").read_text()


@in_each_way
@pytest.mark.parametrize("file", ["debian/corolistener.prerm", "rpm/corolistener.spec"])
def test_a_removal_takes_only_our_hook(tmp_path: Path, file: str, status: int) -> None:
    (loop,) = re.findall(r"(?ms)^ *for hook in .*?^ *done$", (CHECKOUT / file).read_text())
    hooks = tmp_path / "etc/libvirt/hooks"
    write(hooks / "qemu.d/corolistener", HOOK.read_text())
    write(hooks / "libxl.d/corolistener", "#!/bin/sh\n# the user's\n")
    for _ in range(2):
        done = run(tmp_path, f"set -e\n{loop}", status)
        assert (done.returncode, done.stderr) == (0, "")
        assert list(hooks.glob("*/*")) == [hooks / "libxl.d/corolistener"]


@each_package
@pytest.mark.parametrize(
    ("added", "is_upgrade", "stays"), [("", False, False), ("# mine\n", False, True), ("", True, True)], ids=str
)
def test_only_a_removal_lets_the_host_sleep_again(tmp_path, kind, added, is_upgrade, stays):
    drop_in = tmp_path / sleep.DROP_IN.relative_to("/")
    write(drop_in, sleep.TEXT.decode() + added)
    for name in ("py3clean", "systemctl"):
        write(tmp_path / "bin" / name, "#!/bin/sh\n")
    if kind == "deb":
        script = (CHECKOUT / "debian/corolistener.prerm").read_text()
        done = run(tmp_path, script, 127, "upgrade" if is_upgrade else "remove")
    else:
        script = (CHECKOUT / "rpm/corolistener.spec").read_text().partition("%preun\n")[2].partition("\n%postun")[0]
        done = run(tmp_path, script, 127, "1" if is_upgrade else "0")
    assert (done.returncode, drop_in.exists()) == (0, stays)
