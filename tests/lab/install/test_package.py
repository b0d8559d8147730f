"""The Debian package on a real Debian: built, installed, used with a newer Python, removed and purged.

test_install.py upgrades it on the nodes of a cluster.
"""

import json
import subprocess
from pathlib import Path

import pytest

from lab import manual, packages, texts
from lab.cluster import CHECKOUT, CLOUD_IP, Cluster, Host, wait_for
from lab.host import ROOT, corosync_conf
from lab.packages import BUILD_LIMIT_S

UNIT, WEB = "corolistener.service", "corolistener-web.service"
LOCKS = ("/tmp/.lock.vmmgr.service", "/tmp/.lock.vmmgr.relocated")
HOOK = "/etc/libvirt/hooks/qemu.d/corolistener"
PYTHON = ROOT.with_name("python")

# Print what bash completes after `corolistener pl`.
COMPLETE = """
. /usr/share/bash-completion/bash_completion
_completion_loader corolistener
COMP_WORDS=(corolistener pl) COMP_CWORD=1
_corolistener && echo "${COMPREPLY[*]}"
"""
FETCH = """
import ssl, sys, urllib.request as http
tls = ssl.create_default_context(cafile="/etc/corolistener/web.crt") if sys.argv[1].startswith("https") else None
opener = http.build_opener(http.ProxyHandler({}), http.HTTPSHandler(context=tls))
print(ascii(opener.open(http.Request(sys.argv[1], headers={"Authorization": "Bearer " + sys.stdin.read()})).read()))
"""
# A webhook whose authority is made as most guides do it: without the extension keyUsage.
PLAIN_CA = """
new="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -x509"
openssl req $new -subj /CN=ca -keyout ca.key -out ca.pem
openssl req $new -subj /CN=hook -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -keyout hook.key -out hook.pem
"""
WEBHOOK = """
import http.server as web, ssl
class Hook(web.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
tls, server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), web.HTTPServer(("127.0.0.1", 8443), Hook)
tls.load_cert_chain("/root/hook.pem", "/root/hook.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""


@pytest.fixture
def installed(rack: Cluster, package: Path) -> Host:
    """Return a host on which the package was installed."""
    (host,) = rack.add_hosts(1)
    install(host, package)
    return host


@pytest.fixture
def master(installed: Host) -> Host:
    """Return a host that is the only node of its cluster, and its master."""
    files = {
        "corosync/corosync.conf": corosync_conf([installed]),
        "corolistener/corolistener.toml": texts.toml(texts.settings()),
    }
    for name, text in files.items():
        installed.path(f"/etc/{name}").write_text(text)
    hook = installed.path("/etc/corolistener/service")
    hook.write_text(texts.SERVICE)
    hook.chmod(0o755)
    installed.path("/run/lab").mkdir()
    installed.run(["corolistener", "config", "keygen"])
    installed.run(["systemctl", "restart", "corosync"])
    installed.run(["systemctl", "enable", "--now", UNIT])
    wait_for(lambda: settled(installed), "the host is master")
    return installed


def install(host: Host, package: Path) -> None:
    """Install a package as an administrator does."""
    host.put(package, "/root")
    host.run(["dpkg", "--install", f"/root/{package.name}"], timeout=BUILD_LIMIT_S)


def exists(host: Host, path: str) -> bool:
    """Return whether a file exists on the host."""
    return host.run(["test", "-e", path], check=False).returncode == 0


def settled(host: Host) -> bool:
    """Return whether the daemon is master and holds what a master needs."""
    said = host.run(["corolistener", "status", "--json"], check=False).stdout
    return bool(said) and json.loads(said)["phase"] == "settled"


def test_lintian_finds_nothing_that_is_not_explained(package: Path) -> None:
    """debian/corolistener.lintian-overrides has the exceptions with their reasons."""
    words = ["lintian", "--no-cfg", "--allow-root", "--fail-on", "error,warning", package]
    done = subprocess.run(words, capture_output=True, text=True, timeout=BUILD_LIMIT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_plain_dpkg_buildpackage_works_in_a_fresh_clone(rack):
    with packages.builder() as host:
        host.run(["git", "clone", "/root", "/srv/clone"])
        host.run(["sh", "-c", "cd /srv/clone && dpkg-buildpackage"], env=packages.ENV, timeout=BUILD_LIMIT_S)
        assert host.run(["git", "-C", "/srv/clone", "status", "--porcelain"]).stdout == ""
        version = host.run(["/srv/clone/scripts/version"]).stdout.strip()
        host.run(["sh", "-c", f"dpkg --install /srv/corolistener_{version.replace('.dev', '~dev')}_*.deb"])
        assert host.run(["corolistener", "--version"]).stdout == f"corolistener {version}\n"


def test_the_links_of_the_manual_work_in_the_package(package: Path, tmp_path: Path) -> None:
    subprocess.run(["dpkg-deb", "--extract", package, tmp_path], check=True)
    top = tmp_path / "usr/share/doc/corolistener"
    assert [page.relative_to(top) for page in manual.pages(top)] == [page.relative_to(CHECKOUT) for page in manual.pages()]
    assert [each for page in manual.pages(top) for each in manual.broken_links(page)] == []


def test_an_installation_starts_nothing_and_needs_no_network(rack: Cluster, package: Path) -> None:
    """The host has no compiler, no pip and no route to a package index. corosync keeps running as it was."""
    (host,) = rack.add_hosts(1)
    before = host.show("corosync", "MainPID", "ActiveEnterTimestampMonotonic")
    install(host, package)
    assert host.show("corosync", "MainPID", "ActiveEnterTimestampMonotonic") == before
    assert host.show(UNIT, "LoadState", "ActiveState", "UnitFileState") == {
        "LoadState": "loaded", "ActiveState": "inactive", "UnitFileState": "disabled",
    }  # fmt: skip
    assert "config pull" in host.show("corosync", "ExecStartPre").get("ExecStartPre", "")

    assert host.run(["corolistener", "--version"]).stdout.startswith("corolistener ")
    for page in ("corolistener", "corolistener.toml", "corolistener-log", "corolistener-json"):
        assert host.run(["man", "--where", page]).stdout.startswith("/usr/share/man/")
    assert host.run(["bash", "-c", COMPLETE]).stdout.split() == ["plan"]
    assert "x /tmp/.lock.vmmgr.service" in host.run(["systemd-tmpfiles", "--cat-config"]).stdout
    host.run(["ls", *(f"/usr/share/corolistener/conf/{each}" for each in ("prometheus/alerts.yml", "grafana/dashboard.json"))])
    assert "--once" in host.run(["corolistener", "top", "--help"]).stdout, "the package carries rich"
    host.run(["logrotate", "--debug", "/etc/logrotate.d/corolistener"])


def test_check_finds_a_database_that_debian_starts_at_boot(installed: Host) -> None:
    """Its generator decides this, so `systemctl disable` would not help. The host gets the generator of this machine."""
    listed = subprocess.run(["dpkg", "--listfiles", "postgresql-common"], capture_output=True, text=True, check=True).stdout
    for each in [Path(line) for line in listed.splitlines() if "/systemd/" in line]:
        installed.path(each).mkdir(exist_ok=True) if each.is_dir() else installed.put(each, str(each.parent))
    start, server = "/etc/postgresql/15/main/start.conf", "/usr/lib/postgresql/15/bin/postgres"
    installed.run(["install", "-D", "/bin/true", server])
    installed.run(["install", "-D", "/dev/null", start])
    installed.run(["install", "/dev/null", "/etc/postgresql/15/main/postgresql.conf"])
    installed.run(["corosync-keygen"])  # without a key, `check` only names `init`
    settings = '[database]\ndirectory = "/var/lib/postgresql/15/main"\n'
    installed.path("/etc/corolistener/corolistener.toml").write_text(settings)
    wrong = f"postgresql@15-main starts with the machine: write `manual` into {start}, then `systemctl daemon-reload`"
    for word, found in (("auto", [wrong]), ("manual", [])):
        installed.path(start).write_text(f"{word}\n")
        installed.run(["systemctl", "daemon-reload"])
        said = json.loads(installed.run(["corolistener", "check", "--json"], check=False).stdout)
        assert [each["text"] for each in said if each["topic"] == "database" and each["level"] == "error"] == found


def page(host: Host, address: str = "http://localhost:5410/", token: str = "") -> str:
    """Return a page that the host serves, or the error."""
    done = host.run(["python3", "-c", FETCH, address], input=token, check=False)
    return done.stdout + done.stderr


def test_the_web_unit_serves_without_privileges_as_the_manual_says(master: Host, tmp_path: Path) -> None:
    assert master.show(WEB, "ActiveState", "UnitFileState") == {"ActiveState": "inactive", "UnitFileState": "disabled"}
    master.run(["systemctl", "enable", "--now", WEB])
    wait_for(lambda: "No incident is recorded" in page(master), "the page has the daemon's answers")
    process = master.run(["cat", f"/proc/{master.show(WEB, 'MainPID')['MainPID']}/status"]).stdout
    assert ("Uid:\t0\t" in process, "CapBnd:\t0000000000000000" in process, "Seccomp:\t2" in process) == (False, True, True)

    made = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout web.key -out web.crt -subj /CN=page"
    subprocess.run(["openssl", *made.split(), "-addext", f"subjectAltName=IP:{master.address}"], cwd=tmp_path, check=True)
    (tmp_path / "web.token").write_text(token := "0123456789" * 3)
    for file in tmp_path.glob("web.*"):
        master.put(file, "/etc/corolistener")
    master.run(["sh", "-c", "chmod 600 /etc/corolistener/web.*"])
    section = (CHECKOUT / "docs/guide/monitoring.md").read_text().partition("## Beyond loopback")[2]
    drop_in = section.partition("```ini\n")[2].partition("```")[0]
    master.run(["install", "-D", "-m", "644", "/dev/stdin", f"/etc/systemd/system/{WEB}.d/override.conf"], input=drop_in)
    master.run(["mount", "--make-shared", "/run"])  # credentials need it, and systemd omits it in a container
    master.run(["systemctl", "daemon-reload"])
    master.run(["systemctl", "restart", WEB])
    address = f"https://{master.address}:5410/"
    wait_for(lambda: "No incident is recorded" in page(master, address, token), "the page is served with TLS")
    assert "Error 401" in page(master, address)
    master.run(["dpkg", "--remove", "corolistener"])
    assert master.show(WEB, "ActiveState") == {"ActiveState": "inactive"}


def test_a_webhook_may_have_a_plain_private_authority(installed: Host, tmp_path: Path) -> None:
    """Python 3.13 refuses such an authority by default. The chain and the host's name must still be verified."""
    subprocess.run(["sh", "-ec", PLAIN_CA], cwd=tmp_path, check=True, capture_output=True)
    for name in ("ca.pem", "hook.pem", "hook.key"):
        installed.put(tmp_path / name, "/root")
    installed.run(["systemd-run", "python3", "-c", WEBHOOK])
    wait_for(lambda: ":8443 " in installed.run(["ss", "-Hltn"]).stdout, "the webhook listens")

    def refusal(name: str, **keys: str) -> str:
        settings = {"notify": {"webhook": f"https://{name}:8443/", **keys}}
        installed.path("/etc/corolistener/corolistener.toml").write_text(texts.toml(settings))
        return installed.run(["corolistener", "notify", "test"], check=False).stderr

    assert refusal("127.0.0.1", ca_file="/root/ca.pem") == ""
    assert "mismatch" in refusal("localhost", ca_file="/root/ca.pem")
    assert "not trusted" in refusal("127.0.0.1")


def held(host: Host) -> list[str]:
    """Return what an upgrade must not touch: the process of the service, and the lock files with their times."""
    return [host.run(["cat", "/run/lab/service.pid"]).stdout, host.run(["stat", "--format=%i %y", *LOCKS]).stdout]


@pytest.mark.skipif(not PYTHON.is_dir(), reason="no newer Python: scripts/setup fetches one for hosts with Debian 12")
def test_a_new_minor_version_of_python_gets_everything_too(master: Host) -> None:
    """The host gets the Python of the next release of Debian, and the same package runs with it at once."""
    before = held(master)
    old = master.run(["readlink", "-f", "/usr/bin/python3"]).stdout
    master.path("/root/python").mkdir()
    for package in PYTHON.glob("*.deb"):
        master.put(package, "/root/python")
    master.run(["sh", "-c", "apt-get install -y --no-install-recommends /root/python/*.deb"], timeout=BUILD_LIMIT_S)

    wait_for(lambda: settled(master), "the daemon is master")
    pid = master.show(UNIT, "MainPID")["MainPID"]
    new = master.run(["readlink", "-f", "/usr/bin/python3"]).stdout
    assert new != old
    assert master.run(["readlink", f"/proc/{pid}/exe"]).stdout == new
    master.run(["systemctl", "start", WEB])
    wait_for(lambda: "No incident is recorded" in page(master), "the page works with the new Python")
    assert held(master) == before


def test_a_removal_leaves_no_unit_and_no_lock_and_a_purge_no_state(master: Host) -> None:
    """The node's ledger and settings stay until the purge. libvirt's hook goes at once: it would refuse to start VMs."""
    master.path("/etc/libvirt").mkdir()
    master.run(["corolistener", "hooks", "install"])
    assert exists(master, HOOK)
    master.run(["dpkg", "--remove", "corolistener"])
    assert not exists(master, HOOK)
    assert master.show(UNIT, "LoadState", "ActiveState") == {"LoadState": "not-found", "ActiveState": "inactive"}
    assert "config pull" not in master.show("corosync", "ExecStartPre").get("ExecStartPre", "")
    assert not [path for path in LOCKS if exists(master, path)]
    assert not master.holds(CLOUD_IP)
    assert not exists(master, "/run/lab/service.pid")
    assert not exists(master, "/usr/lib/corolistener")
    assert exists(master, "/var/lib/corolistener/ledger.sqlite")

    master.run(["dpkg", "--purge", "corolistener"])
    left = master.run(["find", "/", "-xdev", "-name", "*corolistener*", "-not", "-path", "/proc/*", "-not", "-path", "/root/*"])
    assert left.stdout.split() == []
