"""The stores of three nodes on one machine: n1 is this node, and real pull servers on loopback serve n2 and n3."""

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from corolistener.effects.peer.pull_server import PullServer
from corolistener.effects.store import sharing
from corolistener.ids import NodeId
from corolistener.wire.pull import Key

NODE = "\tnode {{\n\t\tring0_addr: 127.0.0.{0}\n\t\tnodeid: {0}\n\t\tname: n{0}\n\t}}\n"
TOTEM = "totem {\n\tversion: 2\n\tconfig_version: 1\n\tcluster_name: lab\n}\n"
CONF = TOTEM + "nodelist {\n" + "".join(map(NODE.format, (1, 2, 3))) + "}\n"


class ServedStores:
    """`answers` has the function by which each other node answers. A test may replace it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.settings = root / "corolistener.toml"
        self.answers: dict[int, Callable[[bytes], bytes]] = {
            node: partial(sharing.answer_remote_query, str(self.store(node))) for node in (2, 3)
        }

    def store(self, node: int) -> Path:
        return self.root / f"n{node}.db"


@contextlib.contextmanager
def served_stores(root: Path) -> Iterator[ServedStores]:
    stores = ServedStores(root)
    key = Key("key", os.urandom(128))
    (root / "key").touch(0o600)
    (root / "key").write_bytes(key.secret)
    (root / "corosync.conf").write_text(CONF)
    (root / "vmmgr.conf").touch()
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    servers = []
    port = 0
    try:
        for node in (2, 3):
            server = PullServer(NodeId(node), (key,), CONF.encode, events=lambda asked, node=node: stores.answers[node](asked))  # type: ignore[misc]
            servers.append(server)
            ((_, port),) = asyncio.run_coroutine_threadsafe(server.start([f"127.0.0.{node}"], port), loop).result(60)
        stores.settings.write_text(
            f'[cluster]\ncorosync_conf = "{root}/corosync.conf"\nkey_file = "{root}/key"\npull_port = {port}\n'
            f'[paths]\nrun = "{root}/run"\n[vmmgr]\nconf = "{root}/vmmgr.conf"\n[store]\nurl = "sqlite:///{stores.store(1)}"\n'
        )
        yield stores
    finally:
        for server in servers:
            asyncio.run_coroutine_threadsafe(server.close(), loop).result(60)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
