"""The real `corolistener web` on loopback, in front of a virtual cluster with a real control server and a real store."""

import asyncio
import http.client
import re
import socket
import ssl
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from lab.waiting import wait_for

from corolistener.daemon.control.sessions import Sessions
from corolistener.daemon.requests.history import Past
from corolistener.daemon.requests.operators import Operators
from corolistener.settings import schema
from unit.daemon.chronicled import Chronicled
from unit.daemon.serving import serving
from unit.daemon.simulated import Scene, VirtualNode


class Recorded(Scene):
    """A cluster whose time passes only in `play`. `asked` counts the requests by verb."""

    def __init__(self, root: Path, *commands: str, me: int = 2) -> None:
        self.root, self.asked = root, Counter[str]()
        self.chronicled = Chronicled(root / "store.db", *commands)
        self.teller = self.chronicled.teller
        self.node = VirtualNode(self.teller, me)
        (root / "vmmgr.conf").touch()
        (root / "corolistener.toml").write_text(
            f'[cluster]\ncorosync_conf = "{root}/corosync.conf"\nkey_file = "{root}/key"\n[paths]\nrun = "{root}/run"\n'
            f'[vmmgr]\nconf = "{root}/vmmgr.conf"\n[store]\nurl = "sqlite:///{root}/store.db"\n'
        )
        self.node.settings = schema.load(str(root / "corolistener.toml"))
        self.operators = Operators(self.node, None)
        self.chronicled.play()

    def serve(self, sessions: Sessions) -> None:
        super().serve(sessions)
        self.past = Past(self.node, sessions, int)
        for verb, handler in list(sessions.handlers.items()):
            sessions.handlers[verb] = lambda request, handler=handler: self.asked.update([request.verb]) or handler(request)

    def play(self, *commands: str) -> None:
        super().play(*commands)
        self.chronicled.play()

    @contextmanager
    def daemon(self) -> Iterator[None]:
        with serving(str(self.root / "run"), self) as server:
            self.loop = server._listeners[0].get_loop()
            try:
                yield
            finally:
                asyncio.run_coroutine_threadsafe(_closed(server), self.loop).result(60)


async def _closed(server: Any) -> None:
    """Close the server, and wait until its requests have ended their processes."""
    await server.close()
    await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}), return_exceptions=True)


class Reply(HTMLParser):
    """A response. `text` is what a browser would show, and `tags` has each element with its attributes."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        super().__init__()
        self.status, self.headers, self.body = response.status, response.headers, response.read().decode()
        self.tags, self._parts = list[tuple[str, dict[str, Any]]](), list[str]()
        self.feed(self.body)
        self.close()
        self.text = re.sub(" +", " ", " ".join(self._parts).replace("\n", " "))

    def handle_starttag(self, tag: str, attrs: Any) -> None:
        self.tags.append((tag, dict(attrs)))

    def handle_data(self, data: str) -> None:
        self._parts.append(data)


class Site:
    """A running server."""

    def __init__(self, process: subprocess.Popen[str], tls: ssl.SSLContext | None) -> None:
        self.process, self.tls, self.address = process, tls, process.stdout.readline().removeprefix("serving ").strip()
        self.port = urlsplit(self.address).port
        assert self.address, "the server has not started"

    def get(self, path: str = "/", method: str = "GET", **headers: str) -> Reply:
        kind, options = (http.client.HTTPSConnection, {"context": self.tls}) if self.tls else (http.client.HTTPConnection, {})
        with closing(kind("127.0.0.1", self.port, timeout=60, **options)) as connection:
            if self.port is None:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(60)
                connection.sock.connect(self.address)
            connection.request(method, path, headers=headers)
            return Reply(connection.getresponse())

    def shows(self, path: str, *parts: str) -> Reply:
        """Wait until a page has all these texts."""

        def so() -> Reply | None:
            reply = self.get(path)
            assert reply.status < 500, path
            return reply if all(each in reply.text for each in parts) else None

        try:
            return wait_for(so, f"{path} shows {parts}", 90, 0.2)
        except AssertionError:
            print(self.get(path).text)
            raise


@contextmanager
def site(root: Path, *words: str, tls: ssl.SSLContext | None = None, socket: Path | None = None) -> Iterator[Site]:
    """Run the server. Its log is root/web.log. It must end cleanly on SIGTERM, and must have logged no bug."""
    listening = ["--socket", str(socket)] if socket else ["--port", "0"]
    argv = [sys.executable, "-m", "corolistener", "web", *listening, "--run-directory", str(root / "run"), *words]
    with (root / "web.log").open("w") as log, subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=log, text=True) as process:
        try:
            yield Site(process, tls)
        finally:
            process.terminate()
            print((root / "web.log").read_text(), file=sys.stderr, end="")
    assert process.returncode == 0
    assert "Traceback" not in (root / "web.log").read_text()
