"""Copies the definition of each VM to every member's disk in advance, so that any member can start the VM.

The ledger identifies a definition by its SHA-256. A node that finds a new definition stores it and sends it to all members. The
node's VM report refers to the definition only after that message was delivered. Every node writes a definition to disk before
the ledger row that refers to it (core/ledger/persistence), so a node with the row also has the definition. A node that was away
requests the missing definitions from the present members.

A node that has joined too late for a new definition waits for it before it acknowledges the row. Otherwise the row could be
committed while only the VM's own node has the definition. While a node lacks a definition, `plan` says no for that VM.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import accumulate

from corolistener.core.model.vm import Key
from corolistener.core.protocol.actions import KeepDefinitions, Multicast, ReadDefinition, SweepDefinitions
from corolistener.core.protocol.events import Defined, DefinitionsListed, Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Definition, DefinitionRequest, Definitions
from corolistener.core.protocol.outbox import Out, Owner
from corolistener.ids import Instant, NodeId, Ticket, VmName

TEXT_MOST = 256 * 1024
"""Maximum size of a definition that is sent over the ring, and of all definitions in one message (bytes)."""
ASK_AGAIN_MS = 2000
ASK_MOST = 32
"""Maximum number of definitions in one request. Each is answered by its own message. When all have come, the next request
follows at once."""
WORK_MOST = 8
"""Maximum number of definitions that are being read or sent. Only one action at a time writes new definitions. These limits
protect the action queue (lane) that definitions share with the ledger. Without the limits, the lane would overflow when a node
starts with many VMs, or when many nodes send definitions at once.
"""
WRITE_MOST = 64
"""Maximum number of new definitions that one action writes."""


def definition_key(text: Definition) -> Key:
    """Return the key of a VM definition: the VM's name and the definition's SHA-256."""
    return text.name, text.definition


@dataclass(slots=True)
class DefinitionStore:
    """Tracks which VM definitions this node has stored, and which it must still write or send.

    - `on_disk`: the definitions on the disk.
    - `replicated`: the definitions that were delivered to the group, or that were already on the disk when the daemon started.
    - `unwritten`: the definitions that are queued for writing. This node sends its own definitions only after writing them.
    - `to_multicast`: the definitions that must be sent to all members.
    - `own`: the texts of the local hypervisor's definitions, until they are delivered.
    - `writing`, `reading`: the writes and reads in progress, by ticket.
    - `failed`: the definitions whose write failed, each with the time of the retry.
    - `alone`: the definitions of a failed write. They are retried one by one, because a single definition may have caused the
      failure.
    """

    on_disk: set[Key] = field(default_factory=set)
    replicated: set[Key] = field(default_factory=set)
    unwritten: dict[Key, Definition] = field(default_factory=dict)
    to_multicast: set[Key] = field(default_factory=set)
    own: dict[Key, Definition] = field(default_factory=dict)
    on_its_way: set[Key] = field(default_factory=set)
    writing: dict[Ticket, dict[Key, Definition]] = field(default_factory=dict)
    reading: dict[Ticket, Key] = field(default_factory=dict)
    failed: dict[Key, tuple[Definition, Instant]] = field(default_factory=dict)
    alone: set[Key] = field(default_factory=set)
    refused: dict[VmName, str] = field(default_factory=dict)
    """For each VM whose definition cannot be stored: the reason. Only the VM's current node can start such a VM."""
    missing: set[Key] = field(default_factory=set)
    """The definitions that ledger rows refer to but that this node does not have."""
    ask_at: Instant = Instant(0)
    asked: int = 0
    awaited: tuple[Key, ...] = ()
    """The definitions in the last request, if more were missing than fit into it."""
    requested: tuple[VmName, ...] = ()
    """The VMs whose definitions this node has lost, or has asked for in vain. Its inventory names them, for `plan`."""
    asking: bool = False
    """True from the first request, or the loss of a file, until no definition is missing."""
    local: dict[VmName, Definition] = field(default_factory=dict)
    """The newest text of each VM in the local hypervisor. It replaces a file that all nodes have lost."""
    recent: set[Key] = field(default_factory=set)
    """The definitions that have come since the last sweep (core/ledger/sweep). Their rows may still follow."""
    sweep_at: Instant | None = None
    sweeping: SweepDefinitions | None = None

    def on_definitions_listed(self, event: DefinitionsListed) -> None:
        """Load the list of definitions on disk. Do not send them again, because they were multicast when first stored."""
        self.on_disk |= set(event.definitions)
        self.missing -= self.on_disk
        self.replicated |= set(event.definitions)

    def on_local_definition(self, event: Defined, out: Out) -> None:
        """Store and multicast a VM definition reported by the local hypervisor, if the definition is new and not too large."""
        key = event.name, event.definition
        if len(event.text) > TEXT_MOST:
            why = f"{len(event.text)} bytes are too many, {TEXT_MOST} at most"
            if self.refused.get(event.name) != why:
                self.refused[event.name] = why
                out.log(NoteCode.DEFINITION, vm=event.name, why=why)
            return
        self.refused.pop(event.name, None)
        text = Definition(event.name, event.definition, event.text)
        self.local[event.name] = text
        if key not in self.replicated:
            self.to_multicast.add(key)
            self.own[key] = text
        self._queue_for_writing(text)
        self._write_next_batch(out)

    def on_definitions_delivered(self, message: Definition | Definitions, mine: bool, out: Out) -> list[Key]:
        """Store definitions that were sent to all members. Return those that are new to the group."""
        texts = {definition_key(each): each for each in (message.texts if isinstance(message, Definitions) else (message,))}
        news = [key for key in texts if key not in self.replicated]
        if mine:
            self.on_its_way.difference_update(texts)
        self.replicated.update(texts)
        self.to_multicast.difference_update(texts)
        for key, text in texts.items():
            self.own.pop(key, None)
            self._queue_for_writing(text)
        self._write_next_batch(out)
        if self.awaited and self.missing.isdisjoint(self.awaited):
            self.awaited = ()
            self.ask_at = Instant(0)
        return news

    def _queue_for_writing(self, message: Definition) -> None:
        key = message.name, message.definition
        self.missing.discard(key)
        self.recent.add(key)
        if key not in self.on_disk and not any(key in texts for texts in self.writing.values()):
            self.failed.pop(key, None)
            self.unwritten[key] = message

    def absent_keys(self, keys: Iterable[Key]) -> set[Key]:
        """Return the definitions in `keys` that are not on the disk, not being written, and not queued for writing."""
        there = (self.on_disk, self.unwritten, self.failed, *self.writing.values())
        return {key for key in keys if not any(key in some for some in there)}

    def track_missing(self, keys: Iterable[Key]) -> None:
        """Record which definitions are missing: ledger rows refer to them, but this node does not have them."""
        self.missing |= self.absent_keys(keys)

    def _write_next_batch(self, out: Out) -> None:
        """Write the next batch of definitions to disk. Local definitions come first, because other members wait for them."""
        if not self.unwritten or self.writing:
            return
        together = [key for key in self.unwritten if key not in self.alone] if self.alone else list(self.unwritten)
        keys, most = (together, WRITE_MOST) if together else (list(self.unwritten), 1)
        own = [] if self.to_multicast.isdisjoint(self.unwritten) else [key for key in keys if key in self.to_multicast]
        many = (own + [key for key in keys[:most] if key not in self.to_multicast])[:most]
        ticket = out.new_ticket(Owner.DEFINITIONS)
        texts = {key: self.unwritten.pop(key) for key in many}
        self.writing[ticket] = texts
        out.emit(KeepDefinitions(ticket, tuple(texts.values())))

    def on_definition_request(self, message: DefinitionRequest, me: NodeId) -> None:
        """Handle a request for definitions. If this node is the addressee, queue the stored definitions for multicast."""
        if message.of == me:
            self.to_multicast |= self.on_disk & set(message.definitions)

    def on_action_finished(self, ticket: Ticket, outcome: Outcome, now: Instant, retry_ms: int, out: Out) -> bool:
        """Handle the outcome of an action on definitions. Return False if the ticket belongs to another action."""
        if (written := self.writing.pop(ticket, None)) is not None:
            if outcome.result is Result.DONE:
                self.on_disk.update(written)
                self.alone.difference_update(written)
                for name, _ in written:
                    self.refused.pop(name, None)
            else:
                self._on_write_failed(tuple(written.values()), outcome, Instant(now + retry_ms), out)
            self._write_next_batch(out)
            return True
        if (found := self.reading.pop(ticket, None)) is not None:
            if outcome.result is Result.DONE:
                self.on_its_way.add(found)
                out.emit(Multicast(Definition(*found, outcome.text)))
            else:
                self._recover_lost_file(found, outcome.why or outcome.result.value, Instant(now + ASK_AGAIN_MS), out)
            return True
        if self.sweeping is not None and self.sweeping.ticket == ticket:
            if outcome.result is Result.DONE:
                self._on_sweep_finished(set(self.sweeping.needed), outcome, now, out)
            self.sweeping = None
            return True
        return False

    def _on_sweep_finished(self, needed: set[Key], outcome: Outcome, now: Instant, out: Out) -> None:
        intact = needed.difference(outcome.facts)
        self.on_disk |= intact
        self.missing -= intact
        for key in sorted((needed - intact) & self.on_disk):
            self._recover_lost_file(key, "its file is missing or damaged", now, out)

    def _recover_lost_file(self, key: Key, why: str, again: Instant, out: Out) -> None:
        """Get a definition again whose file is lost: from the local hypervisor's text, or else from a member."""
        name, definition = key
        out.log(NoteCode.DEFINITION, vm=name, why=why)
        self.on_disk.discard(key)
        text = self.local.get(name)
        if text is not None and text.definition == definition:
            self.failed[key] = text, again
        else:
            self.to_multicast.discard(key)
            self.missing.add(key)
            self.asking = True

    def _on_write_failed(self, texts: tuple[Definition, ...], outcome: Outcome, again: Instant, out: Out) -> None:
        """Handle a failed write. A batch is retried immediately, one definition at a time, to isolate a faulty definition."""
        self.alone.update(map(definition_key, texts))
        if len(texts) > 1:
            self.unwritten.update({definition_key(each): each for each in texts})
            return
        self.failed[definition_key(texts[0])] = texts[0], again
        self.refused[texts[0].name] = outcome.why or outcome.result.value
        out.log(NoteCode.DEFINITION, vm=texts[0].name, why=self.refused[texts[0].name])

    def send_and_retry_writes(self, now: Instant, out: Out) -> None:
        """Send definitions, or read them for that, and retry failed writes when they are due.

        Local definitions are sent together if they are many.
        """
        if not self.to_multicast and not self.failed:
            return
        ready = sorted((self.to_multicast & self.on_disk) - self.on_its_way - set(self.reading.values()))
        own = [key for key in ready if key in self.own]
        if len(own) > WORK_MOST:
            self._send_batch(own, out)
            ready = [key for key in ready if key not in self.own]
        for key in ready[: max(0, WORK_MOST - len(self.reading) - len(self.on_its_way))]:
            self.reading[ticket := out.new_ticket(Owner.DEFINITIONS)] = key
            out.emit(ReadDefinition(ticket, *key))
        for message, at in list(self.failed.values()):
            if now >= at:
                self._queue_for_writing(message)
        self._write_next_batch(out)

    def _send_batch(self, keys: list[Key], out: Out) -> None:
        """Send as many local definitions as fit into a message. Wait while many are in flight."""
        if len(self.on_its_way) > WORK_MOST:
            return
        sizes = accumulate(len(self.own[key].text) for key in keys)
        fitting = [key for key, size in zip(keys, sizes, strict=True) if size <= TEXT_MOST]
        self.on_its_way.update(fitting)
        out.emit(Multicast(Definitions(tuple(self.own[key] for key in fitting))))

    def request_missing(
        self, wanted: dict[Key, NodeId], present: tuple[NodeId, ...], me: NodeId, now: Instant, out: Out
    ) -> None:
        """Request the missing definitions from one member. The requests go alternately to the VM's node and to other members.

        `wanted`: the missing definitions that ledger rows still refer to, each with its VM's node.
        """
        self.missing = set(wanted)
        others = [node for node in present if node != me]
        if not wanted or not others or now < self.ask_at:
            return
        self.asking = True
        missing = sorted(wanted)
        self.ask_at = Instant(now + ASK_AGAIN_MS)
        turn, self.asked = self.asked, self.asked + 1
        whom = wanted[missing[0]] if turn % 2 == 0 and wanted[missing[0]] in others else others[turn // 2 % len(others)]
        self.awaited = tuple(missing[:ASK_MOST]) if len(missing) > ASK_MOST else ()
        out.emit(Multicast(DefinitionRequest(whom, tuple(missing[:ASK_MOST]))))

    def set_reported_missing(self, names: set[VmName]) -> None:
        """Set the VMs whose definitions are reported as missing. A long list is not sent again after each batch of answers."""
        if len(names) <= ASK_MOST or not names.issubset(self.requested):
            self.requested = tuple(sorted(names))

    def requeue_in_flight(self) -> None:
        """Queue all definitions in flight for resending, because their messages were lost."""
        self.to_multicast |= self.on_its_way
        self.on_its_way.clear()

    def next_deadlines(self) -> list[Instant]:
        return [at for _, at in self.failed.values()] + ([self.ask_at] if self.missing else [])
