"""Creates volumes on all nodes or on none, as clvmd did with cman. Run it on every node, and type a name on one of them.

1. Is a program listening on every member?  2. Tell all to lock the name.  3. Wait for all.  4. Change.

Messages and closed ports reach all nodes in the same order. So all nodes agree on who has a lock, and on whether a lost node
had sent its change. A program that starts, or whose node returns, gets the volumes from the others.
"""

import json
import os
import select
import sys
import time

from corolistener import client

PORT = 11


class Volumes:
    def __init__(self, cluster: client.Client, volumes: set[str]) -> None:
        self.cluster, self.volumes, self.me = cluster, volumes, cluster.info().node
        self.locks: dict[str, int] = {}  # name: the node that has asked
        self.answers: dict[int, bool | None] = {}  # to our own request; None while a node has not answered
        cluster.subscribe()
        cluster.bind(PORT)
        print("listening")

    def tell(self, *message: object, node: int | None = None) -> None:
        self.cluster.send(PORT, json.dumps(message).encode(), node)

    def create(self, name: str) -> None:
        nodes = self.cluster.nodes()
        members = [node.id for node in nodes if node.state == "member" and node.role != "device"]
        deaf = [node for node in members if not self.cluster.is_listening(node, PORT)]
        if deaf or not self.cluster.quorate():
            print("refused", name, f"(no listener on {deaf})" if deaf else "(no quorum)")
            return
        print("checked", name)
        self.answers = dict.fromkeys(members)
        self.tell("lock", name)
        print("told", name)
        while None in self.answers.values():
            self.cluster.dispatch(self.handle, timeout=None)
        # Count the answers, because an isolated node sees the ports close before it learns that it has no quorum.
        enough = sum(node.votes for node in nodes if node.id in self.answers) >= self.cluster.info().quorum
        agreed = enough and all(self.answers.values())
        print("agreed" if agreed else "refused", name)
        self.tell("create" if agreed else "unlock", name)

    def handle(self, event: client.Event) -> None:
        match event:
            case client.Message(node=node, data=data):
                self.obey(node, json.loads(data))
            case client.PortOpened(port=port) if port == PORT:
                self.tell("known", *self.volumes)
            case client.PortClosed(node=node, port=port) if port == PORT:
                self.answers.pop(node, None)
                if node == self.me:  # this node is disallowed or has lost corosync: no answer will come
                    self.answers.clear()
                for name in [name for name, owner in self.locks.items() if node in (owner, self.me)]:
                    self.obey(self.locks[name], ["unlock", name])
            case client.TryShutdown():
                self.cluster.reply_shutdown(not self.locks, "a volume is being created")

    def obey(self, node: int, message: list[object]) -> None:
        match message:
            case ["lock", str(name)]:
                free = name not in self.volumes and self.locks.setdefault(name, node) == node
                print("locked" if free else "taken", name)
                self.tell("answer", free, node=node)
                print("answered", name)
            case ["answer", bool(free)] if node in self.answers:
                self.answers[node] = free
            case ["unlock", str(name)] if self.locks.get(name) == node:
                del self.locks[name]
                print("unlocked", name)
            case ["create" | "known", *names]:
                for name in sorted(set(map(str, names)) - self.volumes):
                    self.locks.pop(name, None)
                    self.volumes.add(name)
                    print("created", name)


def main() -> None:
    volumes: set[str] = set()
    while True:
        try:
            with client.connect() as cluster:
                service = Volumes(cluster, volumes)
                while True:
                    ready, _, _ = select.select([cluster, sys.stdin], [], [])
                    cluster.dispatch(service.handle)
                    if sys.stdin in ready:
                        for name in (os.read(0, 4096) or sys.exit()).decode().split():
                            service.create(name)
        except (client.ClientError, client.RequestRefused) as error:
            print("waiting:", error)
            time.sleep(1)


if __name__ == "__main__":
    main()
