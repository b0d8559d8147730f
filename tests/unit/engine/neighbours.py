"""Fake effects, ring and listener for the engine's tests. They record requests, and finish them when the test says so."""

from dataclasses import dataclass, field

from corolistener.core.model.hold.records import NO_REPORT
from corolistener.core.protocol.actions import Answer, TicketedAction
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import Note
from corolistener.core.protocol.messages import Message
from corolistener.engine.ports import Cancel, Finish

DONE = Outcome(Result.DONE)


@dataclass
class Slow:
    """An effect whose actions end when the test calls their `finishes`. `cancelled`: actions that the lane cancelled."""

    begun: list[TicketedAction] = field(default_factory=list)
    finishes: list[Finish] = field(default_factory=list)
    cancelled: list[TicketedAction] = field(default_factory=list)

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        self.begun.append(action)
        self.finishes.append(finish)
        return lambda: self.cancelled.append(action)


class Prompt(Slow):
    """An effect whose action finishes before `start` returns."""

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        cancel = super().start(action, finish)
        finish(DONE)
        return cancel


class Raising(Slow):
    """A faulty effect whose `start` raises. If `late` is True, it raises after reporting the outcome."""

    def __init__(self, late: bool = False) -> None:
        super().__init__()
        self.late = late

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        super().start(action, finish)
        if self.late:
            finish(DONE)
        raise OSError("the port is broken")


@dataclass
class Radio:
    """A fake ring that can refuse messages. `heard` lists the completely sent messages, and `said` lists all frames."""

    takes: bool = True
    heard: list[Message] = field(default_factory=list)
    said: list[bytes] = field(default_factory=list)

    def send(self, data: bytes, message: Message | None) -> bool:
        if self.takes:
            self.said.append(data)
            if message is not None:
                self.heard.append(message)
        return self.takes


@dataclass
class Listener:
    """Records notes, answers and the request to leave."""

    notes: list[Note] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)
    left: bool = False

    def log_note(self, note: Note) -> None:
        self.notes.append(note)

    def send_answer(self, answer: Answer) -> None:
        self.answers.append(answer)

    def set_deadline(self, at: int) -> None:
        pass

    def set_permit(self, permit) -> None:
        pass

    def hold_report(self):
        return NO_REPORT

    def allow_exit(self) -> None:
        self.left = True
