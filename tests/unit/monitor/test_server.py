"""Who may read, and the limits of the server. Every server here listens on loopback."""

import asyncio
import base64
import contextlib
import signal
import socket
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
from lab.waiting import wait_for

from corolistener.cli import main
from corolistener.monitor import questions, server
from corolistener.monitor.access import Access

from .served import Recorded, site

TOKEN = "0123456789abcdef-a-test-token"


@pytest.fixture
def secrets(tmp_path: Path) -> list[str]:
    """Return the options for TLS and a token."""
    made = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=page"
    subprocess.run(["openssl", *made.split(), "-addext", "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True)
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    (tmp_path / "token").chmod(0o600)
    return ["--certificate", f"{tmp_path}/cert", "--key", f"{tmp_path}/key", "--token-file", f"{tmp_path}/token"]


def test_every_route_needs_the_token_and_the_right_host(tmp_path: Path, secrets: list[str]) -> None:
    tls, bearer = ssl.create_default_context(cafile=tmp_path / "cert"), f"Bearer {TOKEN}"
    with site(tmp_path, *secrets, "--host", "N1.example.org", tls=tls) as web:
        for path in (*server.PAGES, "/static/page.css", "/metrics", "/x", f"/?token={TOKEN}"):
            refused = web.get(path)
            assert (refused.status, refused.headers["WWW-Authenticate"][:5]) == (401, "Basic"), path
            assert web.get(path, Authorization=bearer, Host="other.example.org").status == 421, path
            assert "default-src 'none'" in refused.headers["Content-Security-Policy"]
        for wrong in (f"{bearer}x", bearer[:-1], TOKEN, "Bearer", "Basic !", "Basic \xe9", "Bearer \xe9", f"Other {TOKEN}"):
            assert web.get(Authorization=wrong).status == 401, wrong
        password = f"Basic {base64.b64encode(f'any:{TOKEN}'.encode()).decode()}"
        for host in ("localhost:1", "n1.example.org.", "[::1]:80"):
            assert [web.get(Authorization=each, Host=host).status for each in (bearer, password)] == [200, 200]
        assert [web.get("/", each, Authorization=bearer).status for each in ("HEAD", "POST", "DELETE")] == [200, 405, 405]
        with contextlib.suppress(OSError):
            web.get(Authorization=f"{bearer}\x01")
        web.tls = None
        with pytest.raises(ConnectionError):
            web.get(Authorization=bearer)
    assert TOKEN not in (tmp_path / "web.log").read_text()


@pytest.mark.parametrize(
    ("host", "known"),
    [("192.0.2.1:5410", True), ("192.0.2.2", False), ("localhost.example.org", False), ("localhost@x", False), ("", False)],
)
def test_an_address_is_a_name_only_if_the_client_has_reached_it(host: str, known: bool) -> None:
    assert Access("0.0.0.0", 0).accepts_host(host, "192.0.2.1") == known


def test_mistakes_cost_one_line(tmp_path: Path, secrets: list[str], capfd: pytest.CaptureFixture[str], monkeypatch) -> None:
    def refused(*words: str) -> tuple[int, str]:
        capfd.readouterr()
        try:
            status = main(["web", "--run-directory", str(tmp_path), *words])
        except SystemExit as left:
            status = left.code
        (line,) = capfd.readouterr().err.splitlines()
        assert TOKEN[:10] not in line
        return status, line

    with socket.create_server(("127.0.0.1", 0)) as taken:
        status, line = refused("--port", str(taken.getsockname()[1]))
        assert (status, "Address already in use" in line) == (1, True)
    monkeypatch.setattr(server, "serve", lambda *_: pytest.fail("the server was started"))
    for some in ([], secrets[:4], secrets[4:]):
        status, line = refused("--listen", "0.0.0.0", *some)
        assert (status, "is not loopback" in line) == (2, True)
    for words in (["--listen", "localhost"], ["--port", "65536"], ["--host", "a:1"], secrets[2:4], ["--token-file", ""]):
        assert refused(*words)[0] in (2, 78)
    assert "PEM" in refused(*secrets[:2])[1]
    assert "cannot be read" in refused("--certificate", f"{tmp_path}/none")[1]
    (tmp_path / "token").chmod(0o644)
    assert "chmod 600" in refused(*secrets)[1]
    (tmp_path / "token").chmod(0o600)
    (tmp_path / "token").write_text(TOKEN[:12])
    assert "24 to 256" in refused(*secrets)[1]


def test_the_socket_is_private_and_ends_with_a_hangup(tmp_path: Path) -> None:
    """`site` ends the other servers with SIGTERM."""
    path = tmp_path / "page"
    with site(tmp_path, socket=path) as web:
        assert path.stat().st_mode & 0o777 == 0o600
        assert [web.get("/", method).status for method in ("GET", "POST")] == [200, 405]
        assert web.get(Host="other.example.org").status == 421
        web.process.send_signal(signal.SIGHUP)
        web.process.wait(60)
    assert not path.exists()


def test_a_wrong_socket_costs_one_line_and_no_file(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    taken = tmp_path / "taken"
    taken.write_text("kept")
    for words, expected, text in (
        ([str(taken)], 1, "already in use"),
        ([f"{tmp_path}/none/page"], 1, "No such file"),
        ([""], 2, "1 to 107 bytes"),
        (["x" * 108], 2, "1 to 107 bytes"),
        ([f"{tmp_path}/page", "--port", "1"], 2, "not allowed with"),
    ):
        try:
            status = main(["web", "--run-directory", str(tmp_path), "--socket", *words])
        except SystemExit as left:
            status = left.code
        (line,) = capfd.readouterr().err.splitlines()
        assert (status, text in line) == (expected, True), line
    assert taken.read_text() == "kept"


def test_a_missing_library_is_named() -> None:
    script = "import sys; sys.modules['tornado'] = None; from corolistener.cli import main; sys.exit(main(['web']))"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stderr.count("\n"), "needs tornado" in done.stderr) == (1, 1, True)


def test_clients_and_requests_are_limited(tmp_path: Path) -> None:
    def served() -> bool:
        with contextlib.suppress(ConnectionError):
            return web.get().status == 200
        return False

    with site(tmp_path) as web:
        with pytest.raises(ConnectionError):
            web.get(Cookie="x" * server.HEAD_MOST)
        assert web.get("/", "POST", **{"Content-Length": "2000"}).status == 400
        with contextlib.ExitStack() as crowd:
            for _ in range(server.CLIENTS_MOST + 1):
                last = crowd.enter_context(socket.create_connection(("127.0.0.1", web.port), 60))
            with contextlib.suppress(ConnectionError):
                last.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
                assert last.recv(1) == b""
        wait_for(served, "there is room again")


@pytest.mark.parametrize("limit", ["SILENCE_S", "LIFE_S"])
def test_a_connection_ends_in_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    async def story() -> bytes:
        address = asyncio.get_running_loop().create_future()
        serving = asyncio.create_task(server.serve(Access("127.0.0.1", 0), str(tmp_path), address.set_result))
        reader, writer = await asyncio.open_connection("127.0.0.1", int((await address).split(":")[-1].strip("/")))
        writer.write(b"GET / HT")
        try:
            return await asyncio.wait_for(reader.read(), 60)
        finally:
            writer.close()
            serving.cancel()

    for each in ("SILENCE_S", "LIFE_S"):
        monkeypatch.setattr(server, each, 0.2 if each == limit else 3600)
    assert asyncio.run(story()) == b""


@pytest.mark.long
def test_pages_share_answers_and_a_flood_of_questions_is_bounded(tmp_path: Path) -> None:
    async def story() -> None:
        asked = questions.Questions(str(tmp_path / "run"))
        same = await asyncio.gather(*(asked.ask("plan", {"lose": [1]}, 1, 3600, 60) for _ in range(20)))
        assert (same[-1].value["quorate"], cluster.asked["plan"]) == (True, 1)
        await asked.ask("plan", {"lose": [1]}, 2, 3600, 60)
        assert cluster.asked["plan"] == 2
        await asyncio.gather(*(asked.ask("events", {"vm": str(n)}, 1, 3600, 60) for n in range(500)))
        assert cluster.asked["events"] == questions.WAITING_MOST
        assert len(asked._kept) <= questions.KEPT_MOST

    cluster = Recorded(tmp_path, "nodes 3", "vms", "boot", "settle")
    with cluster.daemon():
        asyncio.run(story())
