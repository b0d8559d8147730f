"""Answers operator requests from the control sockets: returns the status, and passes changes to the core."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime
from functools import partial

from corolistener.core.model.edits import AddNode, AddNodes, Change
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.events import AlarmAsked, ChangeAsked, ConfirmAsked, Event, LedgerAsked, RequestMade
from corolistener.core.protocol.requests import Policy, PolicyRequest
from corolistener.daemon.control.sessions import Peer
from corolistener.daemon.node.node import Node
from corolistener.daemon.node.start_guard import Guarded
from corolistener.daemon.process.clock import now
from corolistener.daemon.process.waiting import until
from corolistener.daemon.requests.joins import NODES_MOST, Newcomers
from corolistener.effects.peer.pull_server import PullServer
from corolistener.errors import RequestRefused
from corolistener.ids import VmName
from corolistener.wire.control import requests
from corolistener.wire.control.arguments import Frame, check, node_in, yes_in
from corolistener.wire.control.frames import ADMIN, VERBS
from corolistener.wire.control.status import status_frame
from corolistener.wire.control.vms import plan_frame, vms_frame

Progress = Callable[[Frame], None]
MAY_S = 1.0
"""Seconds that a `may-start` request waits for permission before it is refused. The wait is needed because the ledger change
that allows the start may still be in flight."""
NUMBERS = ("version", "node", "members")
"""The integer fields of a progress report. All other fields are strings, even if they look like numbers."""


class Operators:
    """Answers operator requests, as the `Handler` of the control server.

    - `pull`: the server for `config pull`, or None if this node does not run that server.
    - `prepared`: an event that is set by the `prepare-restart` request.
    - `unmanaged`: returns the unmanaged VMs on this node, each with the reason why it is unmanaged.
    - `edit`: writes a new policy into an unmanaged VM, and can raise EffectError.
    """

    def __init__(self, node: Node, pull: PullServer | None) -> None:
        self.node, self.pull = node, pull
        self.prepared = asyncio.Event()
        self.unmanaged: Callable[[], Iterable[tuple[str, str]]] = tuple
        self.edit: Callable[[VmName, Policy], Awaitable[None]] | None = None
        self.guarded: Guarded | None = None
        self._numbers = itertools.count(1)
        self._waiting: dict[int, tuple[asyncio.Future[Answer], Progress]] = {}
        node.answered = self._answered
        if pull is not None:
            newcomers = Newcomers(node, lambda change: self.change(change, lambda _: None))
            pull.admit, pull.dismiss = newcomers.admit, newcomers.dismiss

    def status(self) -> Frame:
        """Return the answer to a status request. cli/json_keys describes the keys of the answer."""
        node = self.node
        silent = self.guarded.silent if self.guarded is not None else None
        return status_frame(node.status(), now() - node.started_ms, node.config.cloud, node.unusable, silent)

    def note(self, code: str, fields: Mapping[str, str]) -> None:
        self.node.log.say(code, **fields)

    async def request(self, verb: str, args: Frame, progress: Progress, peer: Peer) -> Frame:
        check(verb, args)
        if VERBS.get(verb) == ADMIN:
            self.note("request", {"verb": verb, "uid": str(peer.uid), "pid": str(peer.pid)})
        match verb:
            case "vms":
                return vms_frame(self.node.core, args, self.unmanaged())
            case "plan":
                return plan_frame(self.node.core, args)
            case "may-start":
                return await self._may_start(*requests.start_in(args))
            case _ if requests.is_request(verb):
                return await self._request(verb, args, peer, progress)
            case "fence-confirm" | "panic" | "recover" | "open-ledger":
                return await self._change_ledger(verb, args, peer, progress)
            case "prepare-restart":
                self.prepared.set()
                return {"restart_ms": self.node.config.timing.restart_ms}
            case "journal-dump":
                return {"path": self.node.save_journal("asked", secrets=yes_in(args, "secrets", False))}
            case "join-token":
                return self._join_token(requests.whole_in(args, "adds", NODES_MOST, 0))
            case _:
                return await self.change(requests.change_of(verb, args), progress)

    async def _request(self, verb: str, args: Frame, peer: Peer, progress: Progress) -> Frame:
        """Pass an operator request to the core.

        As an exception, a policy change for an unmanaged VM on this node is written directly to the hypervisor.
        """
        request = requests.request_of(verb, args, [entry.id for entry in self.node.status().nodes])
        if isinstance(request, PolicyRequest) and (why := self.node.core.contradiction(request)):
            raise RequestRefused("contradiction", why)
        if isinstance(request, PolicyRequest) and self.edit is not None and request.name in dict(self.unmanaged()):
            await self.edit(request.name, request.policy)
            return {"node": self.node.config.me}
        fields = await self._ask(lambda number: RequestMade(number, request, self._by(peer)), progress)
        return {"node": int(fields["node"]) if "node" in fields else None}

    async def _may_start(self, name: VmName, uuid: str, disks: tuple[str, ...]) -> Frame:
        sharing = tuple[VmName, ...]()
        if self.guarded is not None:
            self.guarded.asked(name)
            sharing = self.guarded.sharing(disks)
        reason = partial(self.node.reason_not_to_start, name, uuid, sharing)
        why = "" if await until(self.node.stepped, lambda: not reason(), MAY_S) else reason()
        return {"may": not why, "why": why}

    def _join_token(self, adds: int) -> Frame:
        if self.pull is None:
            raise RequestRefused("no-key", "no shared key on this node: make one with `corolistener config keygen`")
        entry = next((n for n in self.node.status().nodes if n.id == self.node.config.me), None)
        return {"token": self.pull.tokens.new(adds), "from": entry.address if entry is not None else ""}

    async def _ask(self, asked: Callable[[int], Event], progress: Progress) -> dict[str, str]:
        """Send a request to the core under a new number, and return the fields of the answer. Raises RequestRefused."""
        number = next(self._numbers)
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._waiting[number] = (future, progress)
        try:
            self.node.take([asked(number)])
            answer = await future
        finally:
            del self._waiting[number]
        fields = dict(answer.fields)
        if answer.code != "ok":
            raise RequestRefused(answer.code, fields.get("why", answer.code))
        return fields

    async def _change_ledger(self, verb: str, args: Frame, peer: Peer, progress: Progress) -> Frame:
        """Pass `fence-confirm`, `open-ledger`, `panic` or `recover` to the core (core/operators/ledger_requests)."""
        by = self._by(peer)
        if verb == "fence-confirm":
            told = await self._ask(partial(ConfirmAsked, node=node_in(args, "node"), by=by), progress)
            return {"in_force": "pending" not in told, "wait_ms": int(told.get("wait_ms", 0))}
        if verb == "open-ledger":
            told = await self._ask(partial(LedgerAsked, by=by), progress)
        else:
            calm, reason = verb == "recover", "" if verb == "recover" else requests.reason_in(args)
            at = datetime.now(UTC).isoformat(timespec="seconds")
            told = await self._ask(partial(AlarmAsked, calm=calm, reason=reason, at=at), progress)
        return {"in_force": "pending" not in told}

    def _by(self, peer: Peer) -> str:
        return f"{_name(peer.uid)} at node {self.node.config.me}"

    async def change(self, change: Change, progress: Progress) -> Frame:
        """Change corosync.conf on all nodes, and return the answer for the client. Raises RequestRefused."""
        fields = await self._ask(lambda number: ChangeAsked(number, change), progress)
        done: Frame = {name: int(text) for name, text in fields.items()}
        if self.node.core.files().on_probation:
            done["probation_ms"] = self.node.config.timing.rollback_ms
        status = self.node.status()
        members = [node for node in status.nodes if node.member]
        done["stored"] = sum(node.config is not None and node.config.version >= done["version"] for node in members)
        done["of"] = len(members)
        ids = {node.address: node.id for node in status.nodes}
        if isinstance(change, AddNode):
            done["id"] = change.id or ids.get(_first(change.address), 0)
        if isinstance(change, AddNodes):
            done["ids"] = [ids.get(_first(node.address), 0) for node in change.nodes]
        return done

    def _answered(self, answer: Answer) -> None:
        waiting = self._waiting.get(answer.request)
        if waiting is None:
            return
        future, progress = waiting
        if answer.done:
            if not future.done():
                future.set_result(answer)
            return
        fields: Frame = dict(answer.fields)
        fields["code"] = fields.pop("stage")
        progress({name: int(text) if name in NUMBERS else text for name, text in fields.items() if text != ""})


def _first(addresses: str) -> str:
    """Return the first of a node's ring addresses, which are separated by commas."""
    return addresses.partition(",")[0].strip()


def _name(uid: int) -> str:
    """Return the user id as text. The user name is not looked up, because a remote directory service may hang."""
    return "root (uid 0)" if uid == 0 else f"uid {uid}"
