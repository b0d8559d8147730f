"""The HTTP server: its routes, its limits, and the checks that every request passes."""

import asyncio
import contextlib
import hashlib
import ipaddress
import logging
import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tornado import httpserver, iostream, netutil, web

from corolistener.errors import EffectError
from corolistener.monitor.access import Access
from corolistener.monitor.metrics import Metrics
from corolistener.monitor.pages import PAGES, Missing, Pages
from corolistener.monitor.questions import Questions
from corolistener.monitor.snapshot import Watcher

CLIENTS_MOST = 128
CLIENTS_EACH = 32
"""The number of connections: in total, and from one address. Loopback may have all, because tunnels and proxies end there."""
LOOPBACK = "127.0.0.1"
"""Both ends of a Unix socket count as this address."""
HEAD_MOST = 16 * 1024
SILENCE_S = 10.0
REUSE_S = 60.0
LIFE_S = 90.0
"""A client must send a request within SILENCE_S. It is asked to reconnect after REUSE_S, and is disconnected after LIFE_S."""
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cache-Control": "no-store",
    "Server": "corolistener",
}
TYPES = {".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}
REFUSALS = {
    401: "a token is needed: enter it as the password, with any user name, or send it as a bearer token",
    404: "there is no such page",
    405: "this server is read-only",
    421: "this server does not have that name; `corolistener web --host NAME` adds one",
}


class Server(httpserver.HTTPServer):
    """Limits the number and the age of connections. Tornado limits only their silence, and a client can read very slowly."""

    def initialize(self, *args: Any, **options: Any) -> None:
        super().initialize(*args, **options)
        self.streams: dict[iostream.IOStream, tuple[str, float, asyncio.TimerHandle]] = {}

    def handle_stream(self, stream: iostream.IOStream, address: tuple[Any, ...]) -> None:
        peer = LOOPBACK if stream.socket.family == socket.AF_UNIX else address[0]
        own = 0 if ipaddress.ip_address(peer).is_loopback else sum(each[0] == peer for each in self.streams.values())
        if len(self.streams) >= CLIENTS_MOST or own >= CLIENTS_EACH:
            stream.close()
            return
        self.streams[stream] = peer, time.monotonic(), asyncio.get_running_loop().call_later(LIFE_S, stream.close)
        super().handle_stream(stream, address)

    def on_close(self, server_conn: Any) -> None:
        self.streams.pop(server_conn.stream)[2].cancel()
        super().on_close(server_conn)


class Route(web.RequestHandler):
    """The base of all routes: it checks the Host header and the token. A route defines `get`."""

    def initialize(self, access: Access, watcher: Watcher) -> None:
        self.access = access
        self.watcher = watcher

    def set_default_headers(self) -> None:
        for name, value in HEADERS.items():
            self.set_header(name, value)

    def prepare(self) -> None:
        stream = self.request.connection.stream  # type: ignore[union-attr]
        if stream.closed():
            raise web.HTTPError(421)
        reached = LOOPBACK if self.access.socket else stream.socket.getsockname()[0]
        if not self.access.accepts_host(self.request.headers.get("Host", ""), reached):
            raise web.HTTPError(421)
        if not self.access.is_authorized(self.request.headers.get("Authorization", "")):
            raise web.HTTPError(401)
        if self.request.method not in ("GET", "HEAD"):
            raise web.HTTPError(405)
        if time.monotonic() - self.settings["streams"][stream][1] > REUSE_S:
            self.set_header("Connection", "close")

    async def get(self) -> None:
        raise web.HTTPError(404)

    async def head(self) -> None:
        await self.get()

    def compute_etag(self) -> None:
        return None

    def write_error(self, status_code: int, **kwargs: Any) -> None:
        if status_code == 401:
            self.set_header("WWW-Authenticate", 'Basic realm="corolistener"')
        elif status_code == 405:
            self.set_header("Allow", "GET, HEAD")
        self.set_header("Content-Type", "text/plain; charset=utf-8")
        self.finish(f"{REFUSALS.get(status_code, self._reason)}\n")

    def log_exception(self, typ: Any, value: BaseException | None, tb: Any) -> None:
        """Log only bugs, and never the request, which can contain the token."""
        if not isinstance(value, web.HTTPError):
            logging.getLogger(__name__).error("%s failed", type(self).__name__, exc_info=value)


class Page(Route):
    """A page of `PAGES`."""

    async def get(self) -> None:
        pages: Pages = self.settings["pages"]
        query = {name: [each.decode(errors="replace") for each in some] for name, some in self.request.query_arguments.items()}
        try:
            self.write(await pages.render(self.request.path, query))
        except Missing as missing:
            self.set_status(404)
            self.write(pages.render_not_found(self.request.path, missing))


class Static(Route):
    """A file of the folder `static`. Its address changes with its content, so browsers keep it."""

    async def get(self) -> None:
        file = Path(self.request.path)
        self.set_header("Content-Type", TYPES[file.suffix])
        self.set_header("Cache-Control", "private, max-age=86400")
        self.write(self.settings["files"][file.name])


class Scrape(Route):
    """The metrics for Prometheus."""

    async def get(self) -> None:
        body, content_type = self.settings["metrics"].scrape(self.request.headers.get("Accept", ""))
        self.set_header("Content-Type", content_type)
        self.write(body)


def build_application(access: Access, watcher: Watcher, questions: Questions, metrics: Metrics) -> web.Application:
    """Return the routes. All files are read now, because an upgrade replaces them while the process runs."""
    files = {each.name: each.read_bytes() for each in sorted(Path(__file__).with_name("static").iterdir())}
    edition = hashlib.sha256(b"".join(files.values())).hexdigest()[:12]
    routes: dict[str, type[Route]] = {
        **dict.fromkeys(PAGES, Page),
        **{f"/static/{name}".replace(".", r"\."): Static for name in files},
        "/metrics": Scrape,
        ".*": Route,
    }
    return web.Application(
        [(path, route, {"access": access, "watcher": watcher}) for path, route in routes.items()],
        files=files,
        metrics=metrics,
        pages=Pages(watcher, questions, edition, in_cockpit=access.socket is not None),
        compress_response=True,
        log_function=lambda handler: None,
    )


@contextlib.contextmanager
def _listen_on_port(server: Server, access: Access) -> Iterator[str]:
    """Yield the address of the page. Raises EffectError."""
    host = f"[{access.address}]" if ":" in access.address else access.address
    try:
        sockets = netutil.bind_sockets(access.port, access.address)
    except OSError as error:
        raise EffectError(f"{host}:{access.port}", f"{error.strerror}; choose another --listen or --port") from None
    server.add_sockets(sockets)
    yield f"http{'s' if access.tls else ''}://{host}:{sockets[0].getsockname()[1]}/"


@contextlib.contextmanager
def _listen_on_socket(server: Server, path: str) -> Iterator[str]:
    """Yield the path of a new socket that only this user can open, and remove it afterwards. Raises EffectError.

    Tornado's own function would replace the socket of another program.
    """
    with socket.socket(socket.AF_UNIX) as listener:
        os.fchmod(listener.fileno(), 0o600)  # Linux gives the file this mode, so it is never open to others
        try:
            listener.bind(path)
        except OSError as error:
            raise EffectError(path, f"{error.strerror or error}; give --socket a new name in an existing directory") from None
        try:
            listener.listen()
            listener.setblocking(False)
            server.add_socket(listener)
            yield path
        finally:
            Path(path).unlink(missing_ok=True)


async def serve(access: Access, run_dir: str, ready: Callable[[str], None]) -> None:
    """Serve until SIGTERM. `ready` gets the address of the page. Raises EffectError if the port or socket cannot be used."""
    logging.getLogger("tornado.general").setLevel(logging.ERROR)  # its lines about invalid requests quote their headers
    watcher = Watcher(run_dir)
    metrics = Metrics(watcher)
    routes = build_application(access, watcher, Questions(run_dir), metrics)
    server = Server(
        routes,
        ssl_options=access.tls,
        max_header_size=HEAD_MOST,
        max_body_size=1024,
        max_buffer_size=4 * HEAD_MOST,
        idle_connection_timeout=SILENCE_S,
        body_timeout=SILENCE_S,
    )
    routes.settings["streams"] = server.streams
    listening = _listen_on_socket(server, access.socket) if access.socket else _listen_on_port(server, access)
    with listening as address:
        watching = asyncio.gather(watcher.run(), metrics.run())
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, watching.cancel)
        if access.socket:
            loop.add_signal_handler(signal.SIGHUP, watching.cancel)  # Cockpit 287 sends it when its session ends
        try:
            ready(address)
            await asyncio.wait([watching])
        finally:
            server.stop()
            await server.close_all_connections()
    with contextlib.suppress(asyncio.CancelledError):
        watching.result()
