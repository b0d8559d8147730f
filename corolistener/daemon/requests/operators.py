"""Answers operator requests from the control sockets: returns the status, and passes changes to the core."""

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable, Iterable
from datetime import UTC, datetime
from functools import partial
from typing import Annotated

from msgspec import Meta

from corolistener.answers.changes import (
    Armed,
    Changed,
    Committed,
    Confirmed,
    Dumped,
    Followed,
    JoinToken,
    Prepared,
    Recovery,
)
from corolistener.answers.programs import XapiReply
from corolistener.answers.status import LastReset, Status, Table
from corolistener.answers.vms import Accepted, Balance, Failover, Forecast, Layout, MayStart, Vms
from corolistener.core.model.config import ConfigId, node_display_name
from corolistener.core.model.edits import AddNode, AddNodes, Change, EditNode, PushText, RemoveNode, RevertTo
from corolistener.core.model.migration import outside
from corolistener.core.model.xapi import ExitCode, XapiCall
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.events import (
    AlarmAsked,
    ChangeAsked,
    ConfirmAsked,
    Event,
    LedgerAsked,
    RecoveryAsked,
    RequestMade,
    SettingsAsked,
    XapiAsked,
)
from corolistener.core.protocol.requests import (
    AcceptLossRequest,
    BalanceRequest,
    FenceRequest,
    FollowedRequest,
    MaintenanceRequest,
    MoveRequest,
    OperatorRequest,
    Policy,
    PolicyRequest,
    ServiceRequest,
)
from corolistener.core.vms.user_moves import Incoming
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node import stale_config
from corolistener.daemon.node.node import Node
from corolistener.daemon.node.start_guard import Guarded
from corolistener.daemon.process.clock import now
from corolistener.daemon.process.waiting import wait_until
from corolistener.daemon.requests.changes import answer_to_change, retire_fence_agents_after
from corolistener.daemon.requests.declared_verbs import add_declared_verbs
from corolistener.daemon.requests.incoming import WaitingHook
from corolistener.daemon.requests.joins import NODES_MOST, Newcomers
from corolistener.daemon.requests.starts import Starts
from corolistener.effects.peer.links import QUERIES_MOST, find_living_nodes
from corolistener.effects.peer.pull_server import PullServer
from corolistener.effects.xapi.xhad_conf import XapiError
from corolistener.engine.arrival import Arrival
from corolistener.errors import RequestRefused
from corolistener.host.threads import ThreadLimit
from corolistener.ids import NodeId, VmName
from corolistener.wire import listing
from corolistener.wire.control import requests
from corolistener.wire.control.arguments import Frame
from corolistener.wire.control.fields import NodeNumber, Vm, parse_args, require, require_line
from corolistener.wire.control.frames import CLIENT
from corolistener.wire.control.layout import build_layout_answer

Progress = Callable[[Frame], None]
FOUND_MOST = 200
WAITING_S = 1.0
"""Seconds between two progress reports `waiting`. They show a waiting client that the daemon is alive."""
NUMBERS = ("version", "node", "members")
"""The integer fields of a progress report. All other fields are strings, even if they look like numbers."""


class Operators:
    """Handles the verbs about the status, VMs, the ledger and corosync.conf.

    - `pull`: the server for `config pull`, or None if this node does not run that server.
    - `prepared`: an event that is set by the `prepare-restart` request.
    - `unmanaged`: returns the unmanaged VMs on this node, each with the reason why it is unmanaged.
    - `edit`: writes a new policy into an unmanaged VM, and can raise EffectError.
    """

    def __init__(self, node: Node, pull: PullServer | None) -> None:
        self.node = node
        self.pull = pull
        self.prepared = asyncio.Event()
        self.unmanaged: Callable[[], Iterable[tuple[str, str]]] = tuple
        self.edit: Callable[[VmName, Policy], Awaitable[None]] | None = None
        self.guarded: Guarded | None = None
        self.last_reset: Callable[[], LastReset | None] = lambda: None
        self._starts = Starts(node, self._ask_core, self._describe_requester)
        self._link_queries = ThreadLimit(QUERIES_MOST)
        self._numbers = itertools.count(1)
        self._waiting: dict[int, tuple[asyncio.Future[Answer], Progress]] = {}
        node.answered = self._on_core_answer
        if pull is not None:
            newcomers = Newcomers(node, lambda change: self.change_corosync_conf(change, lambda _: None))
            pull.admit = newcomers.admit_machine
            pull.dismiss = newcomers.remove_from_nodelist
            pull.terms = newcomers.mirror_join_terms

    def status(self) -> Status:
        """Return the answer to a status request."""
        status = self.node.status()
        status["uptime_ms"] = now() - self.node.started_ms
        status["unusable"] = self.node.unusable or None
        if self.guarded is not None and self.guarded.silent is not None:
            status["hook"] = "silent" if self.guarded.silent else "called"
        if reset := self.last_reset():
            status["last_reset"] = reset
        return status

    # Questions

    @verb("status", CLIENT, cached=True)
    async def _handle_status(self, request: Request) -> Status | Table:
        """Report the state of the cluster. With `table`: true, the answer is the text of `corolistener -l`."""
        return listing.table_answer(self.status()) if request.args.get("table") is True else self.status()

    @verb("vms", CLIENT, cached=True)
    async def _handle_vms(self, request: Request) -> Vms:
        """List the VMs: all, or those in `names`, those on `node`, those with names `after` this one, at most `most` (500).
        `nodes` and `unmanaged` are empty with `names` or `after`. `states` and `owed` are empty unless `most` is 0."""
        return self.node.core.list_vms(requests.parse_vm_selection(request.args), self.unmanaged())

    @verb("plan", CLIENT, cached=True)
    async def _handle_plan(self, request: Request) -> Forecast:
        """Report what the master would decide if the nodes in `lose` were lost, or if the node `drain` were drained."""
        return self.node.core.forecast_placements(*requests.parse_plan_request(request.args))

    @verb("balance-plan", CLIENT, cached=True)
    async def _handle_balance_plan(self, request: Request, most: requests.Moves | None = None) -> Balance:
        """Report the moves that `balance` would make, with at most `most` (100) migrations, or those that it has left."""
        return self.node.core.preview_balance(requests.MOVES if most is None else most)

    @verb("failover", CLIENT, cached=True)
    async def _handle_failover(self, request: Request) -> Failover:
        """Report what would prevent a failover after the loss of each member, and of half of the members."""
        return self.node.core.failover_survey()

    @verb("layout", CLIENT, cached=True)
    async def _handle_layout(self, request: Request) -> Layout:
        """Report the snapshot from which `plan --any`, `status` and `check` compute how many nodes can be lost."""
        return build_layout_answer(self.node.core)

    @verb("may-start", CLIENT)
    async def _handle_may_start(
        self, request: Request, vm: Vm, uuid: requests.Uuid = "", disks: tuple[str, ...] = (), generation: int = 0
    ) -> MayStart:
        """Tell libvirt's hook whether `vm` may start on this node now. Optional: its `uuid`, and its writable `disks`.

        With `[service] relocate`, root's question about a VM that waits for a new node also places the VM on this node.
        With `[vms] activation`, root's question on the VM's own node also activates its volumes.
        With `operation`: "migrate" and the `generation` in the VM's label, root's question asks for a move to this node.
        """
        answer = await self._decide_may_start(request, vm, uuid, disks, generation)
        if not answer["may"] and request.session.peer.uid == 0:  # the hook runs as root, and other users could flood the log
            operation = request.args.get("operation", "prepare")
            self.node.log.say("vm-start-refused", vm=vm, operation=operation, why=answer["why"])
        return answer

    async def _decide_may_start(
        self, request: Request, name: VmName, uuid: str, disks: tuple[str, ...], generation: int
    ) -> MayStart:
        sharing = tuple[VmName, ...]()
        if self.guarded is not None:
            self.guarded.on_hook_request(name)
            sharing = self.guarded.vms_writing_to(disks)
        incoming = self.node.core.incoming_migration(name, uuid, generation)
        operation = request.args.get("operation") if request.session.peer.uid == 0 else None
        if operation == "migrate" and incoming.row is not None and outside.mark_of(incoming.row.vm):
            return await self._starts.answer_return(request, incoming.row.vm.name, uuid, sharing)
        if operation == "prepare" and self._starts.consume_return_permit(uuid):
            return await self._starts.answer_start(request, name, uuid, sharing, returns=True)
        if operation == "migrate" or (operation == "prepare" and incoming.is_followed_user_move()):
            why = await self._admit_incoming_migration(request, incoming, uuid, sharing)
            return {"may": not why, "why": why}
        return await self._starts.answer_start(request, name, uuid, sharing)

    async def _admit_incoming_migration(
        self, request: Request, incoming: Incoming, uuid: str, sharing: tuple[VmName, ...]
    ) -> str:
        """Return why a migration must not go on, or ''. Progress reports keep the hook waiting."""

        def why_not_to_start() -> str:
            return self.node.core.reason_not_to_start(incoming.name, now(), uuid, sharing, incoming.is_followed_user_move())

        async def request_move(move: MoveRequest) -> None:
            await self._ask_core(
                lambda number: RequestMade(number, move, f"libvirt, as {self._describe_requester(request)}"), lambda _: None
            )

        alive = partial(request.progress, {"code": "waiting"})
        may_start = partial(self._starts.answer_start, request, incoming.name, uuid, sharing)
        arrival = Arrival(self.node.config.me, incoming, why_not_to_start)
        steps = arrival.answer_migrate() if request.args["operation"] == "migrate" else arrival.answer_prepare()
        return await WaitingHook(self.node, request_move, may_start).run_with_keepalive(steps, alive)

    @verb("xapi")
    async def _handle_xapi(self, request: Request, call: XapiCall) -> XapiReply:
        """Carry out a `call` of xapi: start, rejoin, stop, propose, disarm, invalidate or exclude."""
        node = self.node
        if node.config.xapi is None:
            return {
                "exit": ExitCode.UNREADABLE_CONFIG.value,
                "text": "the daemon was started without [xapi] config: restart it",
            }
        try:
            pool = await node.xapi.read_pool() if call in (XapiCall.START, XapiCall.REJOIN) else None
        except XapiError as error:
            return {"exit": error.code.value, "text": str(error)}
        await wait_until(node.stepped, lambda: node.core.serves_xapi, None)
        fields = await self._ask_core(lambda number: XapiAsked(number, call, pool), lambda _: None)
        if call is XapiCall.DISARM and fields["exit"] == "0" and ("stoppable", "no") in node.vms.watchdog.found:
            return {"exit": ExitCode.WATCHDOG.value, "text": "the watchdog cannot be stopped (nowayout); the daemon feeds it"}
        return {"exit": int(fields["exit"]), "text": fields["text"]}

    # VMs and their nodes (core/operators/vm_requests). The other verbs about one VM are declared in core/protocol/requests.

    @verb("vm-set")
    async def _handle_vm_set(self, request: Request, vm: Vm, also: frozenset[Vm] = frozenset()) -> Accepted:
        """Change the policy of `vm`: `priority`, `order`, the groups `together` and `apart`, `nodes` (empty: any), `managed`,
        `prefer` (objects with `node` and `score`), `failback`, `boot_wait_s`. Optional: `also`, the other VMs that will get
        this change.

        The policy of an unmanaged VM on this node is written directly to the hypervisor.
        """
        nodelist = [entry.id for entry in self.node.core.config_file_states().nodes]
        wanted = PolicyRequest(vm, parse_args(request.args, requests.PolicyArgs).to_policy(nodelist))
        if why := self.node.core.policy_contradiction(wanted, also):
            raise RequestRefused("contradiction", why)
        if self.edit is not None and wanted.name in dict(self.unmanaged()):
            await self.edit(wanted.name, wanted.policy)
            return {"node": self.node.config.me}
        return await self.submit_to_master(request, wanted)

    @verb("service-pause")
    async def _handle_service_pause(self, request: Request, on: bool) -> Accepted:
        """Pause the repairs of the service and its database if `on` is true, else resume them."""
        return await self.submit_to_master(request, ServiceRequest(on))

    @verb("service-clear")
    async def _handle_service_clear(self, request: Request) -> Accepted:
        """Make all members forget the failures of their duties, so that they can be master again."""
        return await self.submit_to_master(request, ServiceRequest())

    @verb("database-promote")
    async def _handle_database_promote(self, request: Request) -> Accepted:
        """Promote the best database server that answers. Refused unless the promotion waits for an operator."""
        return await self.submit_to_master(request, AcceptLossRequest())

    @verb("maintenance")
    async def _handle_maintenance(
        self, request: Request, node: NodeNumber, on: bool, drain: bool = False, overcommit: bool = False, stay: bool = False
    ) -> Accepted:
        """Turn the maintenance of `node` `on` (true) or off. Optional: `wait_ms`, `overcommit`, and `drain`: true to move its
        VMs off. With `stay`: true, they do not return."""
        order = MaintenanceRequest(node, on, on and drain, overcommit=overcommit, stay=stay)
        return await self.submit_to_master(request, order)

    @verb("balance")
    async def _handle_balance(self, request: Request, most: requests.Moves | None = None, overcommit: bool = False) -> Accepted:
        """Mend broken rules and even out memory. Optional: `wait_ms`, `overcommit`, and `most` (100) migrations; 0 cancels."""
        return await self.submit_to_master(request, BalanceRequest(requests.MOVES if most is None else most, overcommit))

    @verb("fence")
    async def _handle_fence(self, request: Request, node: NodeNumber) -> Accepted:
        """Run the fence agents of the lost `node` now."""
        return await self.submit_to_master(request, FenceRequest(node))

    async def submit_to_master(self, request: Request, order: OperatorRequest) -> Accepted:
        """Return the grant of a request or, with `wait_ms`, the result of its work (core/operators/results)."""
        asked = partial(RequestMade, body=order, by=self._describe_requester(request))
        if request.args.get("wait_ms") is None or not isinstance(order, FollowedRequest):
            fields = await self._ask_core(asked, request.progress)
            accepted: Accepted = {"node": int(fields["node"]) if "node" in fields else None}
            if "warning" in fields:
                accepted["warning"] = fields["warning"]
            return accepted
        asked = partial(asked, wait_ms=parse_args(request.args, requests.WaitArgs).wait_ms)
        reporting = asyncio.create_task(_keep_reporting_waiting(request.progress))
        try:
            fields = await self._ask_core(asked, request.progress)
        finally:
            reporting.cancel()
        result: Accepted = {"node": int(fields["node"]), "done": "pending" not in fields}
        if "forced" in fields:
            result["forced"] = True
        return result

    # The ledger as a whole (core/operators/ledger_requests)

    @verb("fence-confirm")
    async def _handle_fence_confirm(self, request: Request, node: NodeNumber) -> Confirmed:
        """Confirm that the lost `node` runs nothing. Refused if the node is present."""
        told = await self._ask_core(partial(ConfirmAsked, node=node, by=self._describe_requester(request)), request.progress)
        return {"in_force": "pending" not in told, "wait_ms": int(told.get("wait_ms", 0))}

    @verb("open-ledger")
    async def _handle_open_ledger(self, request: Request) -> Committed:
        """Open the ledger with the data of the current members, even if committed changes may be missing."""
        return await self._ask_core_to_commit(request, partial(LedgerAsked, by=self._describe_requester(request)))

    @verb("recover-without")
    async def _handle_recover_without(self, request: Request, nodes: list[NodeNumber], confirmed: bool = False) -> Recovery:
        """Report what going on without the lost majority `nodes` would do. With `confirmed`: true, do it: the caller vouches
        that these nodes are off and stay off. Refused if one shows a sign of life."""
        lost = tuple(sorted(set(nodes)))
        if confirmed and not (early := self.node.core.preview_recovery(lost, (), now())).refusal:
            await asyncio.sleep(early.wait_ms / 1000)
        alive = await find_living_nodes(lambda: stale_config.ask_peers_for_config(self.node), self._link_queries)
        found = self.node.core.preview_recovery(lost, alive, now())
        if found.refusal:
            raise RequestRefused("refused", found.refusal)
        asked = partial(RecoveryAsked, nodes=lost, by=self._describe_requester(request), alive=alive, wall_s=int(time.time()))
        return {
            "without": list(lost),
            "members": list(found.members),
            "ledger": str(found.version),
            "source": found.source,
            "newer": list(found.newer),
            "vms": list(found.vms),
            "in_force": confirmed and (await self._ask_core_to_commit(request, asked))["in_force"],
        }

    @verb("panic")
    async def _handle_panic(self, request: Request, reason: str) -> Committed:
        """Stop all decisions about VMs. `reason` is one line of text."""
        return await self._ask_core_to_commit(
            request, partial(AlarmAsked, calm=False, reason=requests.strip_reason(reason), at=utc_timestamp())
        )

    @verb("recover")
    async def _handle_recover(self, request: Request) -> Committed:
        """End a panic."""
        return await self._ask_core_to_commit(request, partial(AlarmAsked, calm=True, reason="", at=utc_timestamp()))

    @verb("disarm")
    async def _handle_disarm(self, request: Request, reason: str) -> Followed:
        """Switch suspension, fencing, relocation and the watchdogs off. `reason` is one line of text."""
        return await self._arm_or_disarm(request, calm=False, reason=requests.strip_reason(reason))

    @verb("arm")
    async def _handle_arm(self, request: Request, dry_run: bool = False) -> Armed:
        """Compare what runs with the ledger, and end `disarm`. With `dry_run`: true, only compare."""
        found = self.node.core.compare_instances_with_ledger()
        done: Followed = {"in_force": False, "late": []}
        if not dry_run:
            done = await self._arm_or_disarm(request, calm=True, reason="")
        return {
            **done,
            "agreeing": found.agreeing,
            "differing": len(found.differences),
            "found": [{"vm": vm, "node": node, "found": what.value} for what, vm, node in found.differences[:FOUND_MOST]],
            "absent": [{"node": node, "proof": proof} for node, proof in found.absent],
        }

    async def _arm_or_disarm(self, request: Request, calm: bool, reason: str) -> Followed:
        asked = partial(AlarmAsked, calm=calm, reason=reason, at=utc_timestamp(), by=self._describe_requester(request))
        told = await self._ask_core(asked, request.progress)
        return {"in_force": "pending" not in told, "late": [int(node) for node in told.get("late", "").split(",") if node]}

    async def _ask_core_to_commit(self, request: Request, asked: Callable[[int], Event]) -> Committed:
        return {"in_force": "pending" not in await self._ask_core(asked, request.progress)}

    # corosync.conf

    @verb("config-push")
    async def _handle_config_push(self, request: Request, text: requests.ConfText) -> Changed:
        """Replace corosync.conf on all nodes. `text` is the file in base64."""
        return await self.change_corosync_conf(PushText(text), request.progress)

    @verb("config-revert")
    async def _handle_config_revert(self, request: Request, version: requests.ConfVersion) -> Changed:
        """Restore the content that corosync.conf had in `version`, on all nodes."""
        return await self.change_corosync_conf(RevertTo(version), request.progress)

    @verb("node-add")
    async def _handle_node_add(
        self,
        request: Request,
        address: str | None = None,
        addresses: requests.Addresses | None = None,
        id: requests.NodelistId | None = None,
        name: str | None = None,
        priority: requests.Priority | None = None,
        replication: requests.Replication = None,
    ) -> Changed:
        """Add the node with `address` to the nodelist. Optional: `id`, `name`, `priority`, `replication` (on or off). Or add at
        most 16 `addresses`, all with the same `priority` and `replication`."""
        require_line("name", name)
        if addresses is None:
            require(address is not None, "address", "an address, or a list in `addresses`", address)
        elif (address, id, name) != (None, None, None):
            raise RequestRefused("bad-request", "address, id and name are for one node only, and not together with addresses")
        added = []
        for each in addresses or [address or ""]:
            require_line("address", each)
            added.append(AddNode(each, id or NodeId(0), name or "", priority or 0, requests.REPLICATION[replication]))
        return await self.change_corosync_conf(AddNodes(tuple(added)) if addresses else added[0], request.progress)

    @verb("node-edit")
    async def _handle_node_edit(
        self,
        request: Request,
        id: requests.NodelistId,
        name: str | None = None,
        priority: requests.Priority | None = None,
        replication: requests.Replication = None,
    ) -> Changed:
        """Change the `name`, `priority` or `replication` of the node `id`."""
        require_line("name", name)
        edit = EditNode(id, name, priority, requests.REPLICATION[replication])
        return await self.change_corosync_conf(edit, request.progress)

    @verb("node-remove")
    async def _handle_node_remove(self, request: Request, id: requests.NodelistId) -> Changed:
        """Remove the node `id` from the nodelist."""
        return await self.change_corosync_conf(RemoveNode(id), request.progress)

    # This daemon

    @verb("prepare-restart")
    async def _handle_prepare_restart(self, request: Request) -> Prepared:
        """Treat the next stop of the daemon as a restart: the next process takes over everything."""
        self.prepared.set()
        return {"restart_ms": self.node.config.timing.restart_ms}

    @verb("journal-dump")
    async def _handle_journal_dump(self, request: Request, secrets: bool = False) -> Dumped:
        """Save the journal. Optional: `secrets`: true to keep the passwords in the definitions of VMs."""
        return {"path": self.node.save_journal("asked", secrets=secrets)}

    @verb("join-token")
    async def _handle_join_token(
        self, request: Request, adds: Annotated[int, Meta(ge=0, le=NODES_MOST)] | None = None
    ) -> JoinToken:
        """Make a token for one node that is in the nodelist. With `adds`, it adds that many nodes (at most 16) to the list."""
        if self.pull is None:
            raise RequestRefused("no-key", "no shared key on this node: `corolistener config keygen`, then restart the daemon")
        token = self.pull.tokens.create_token(adds or 0)
        return {"token": token, "from": self.node.status()["node"]["address"]}

    # Asking the core

    async def _ask_core(self, asked: Callable[[int], Event], progress: Progress) -> dict[str, str]:
        """Send a request to the core under a new number, and return the fields of the answer. Raises RequestRefused."""
        number = next(self._numbers)
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._waiting[number] = (future, progress)
        try:
            self.node.process_events([asked(number)])
            answer = await future
        finally:
            del self._waiting[number]
        fields = dict(answer.fields)
        if answer.code != "ok":
            raise RequestRefused(answer.code, fields.get("why", answer.code))
        return fields

    def _describe_requester(self, request: Request) -> str:
        return (
            f"{request.user or _format_uid(request.session.peer.uid)} at "
            f"{node_display_name(self.node.core.config_file_states().nodes, self.node.config.me)}"
        )

    async def change_corosync_conf(self, change: Change, progress: Progress) -> Changed:
        """Change corosync.conf on all nodes, and return the answer for the client. Raises RequestRefused."""
        async with retire_fence_agents_after(self.node, change, self.change_settings):
            fields = await self._ask_core(lambda number: ChangeAsked(number, change), progress)
            return answer_to_change(self.node, change, fields)

    async def change_settings(self, config: ConfigId, base: ConfigId) -> None:
        """Put shared settings that this node has stored into force on all nodes. Raises RequestRefused."""
        await self._ask_core(lambda number: SettingsAsked(number, config, base), lambda _: None)

    def _on_core_answer(self, answer: Answer) -> None:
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


add_declared_verbs(Operators)


async def _keep_reporting_waiting(progress: Progress) -> None:
    while True:
        await asyncio.sleep(WAITING_S)
        progress({"code": "waiting"})


def utc_timestamp() -> str:
    return datetime.now(UTC).isoformat(timespec="seconds")


def _format_uid(uid: int) -> str:
    """Return the user id as text. The user name is not looked up, because a remote directory service may hang."""
    return "root (uid 0)" if uid == 0 else f"uid {uid}"
