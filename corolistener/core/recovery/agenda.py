"""The voluntary moves that the master has planned. They are a row of the ledger, so the next master continues them.

A command that sent the moves one by one would stop with its terminal. A master that planned anew after each move could undo a
move that only made room. An automatic agenda holds a single goal, so it is never far from the present. Moves run one at a time,
because each may need the room that the one before has freed.
"""

import json
from functools import lru_cache
from typing import NamedTuple

from corolistener.core.model.later import Extra
from corolistener.core.model.rows import Ledger
from corolistener.core.placement.board import GroupMove
from corolistener.ids import NodeId, VmName

KEY = ("moves", "agenda")


class Agenda(NamedTuple):
    """`moves`: what is left, in order. `begun`: True if the first is in progress.

    `by`: the operator who asked for them, or '' if they are automatic. `overcommit`: `[vms] tolerate` does not apply.
    """

    moves: tuple[GroupMove, ...]
    by: str = ""
    overcommit: bool = False
    begun: bool = False

    def to_row(self) -> Extra:
        """Return the ledger row. Without moves, it removes the agenda."""
        moves = [[each.vms, each.to, each.cause] for each in self.moves]
        return Extra(*KEY, json.dumps([moves, self.by, self.overcommit, self.begun], separators=(",", ":")) if moves else "")


NO_AGENDA = Agenda(())


def agenda_of(ledger: Ledger) -> Agenda:
    """Return the agenda. It has no moves if there is none, or if its format is unknown."""
    row = ledger.extras.get(KEY)
    return NO_AGENDA if row is None else _parse_agenda(row.text)


@lru_cache(maxsize=4)
def _parse_agenda(text: str) -> Agenda:
    try:
        moves, by, overcommit, begun, *_ = json.loads(text)
        found = (GroupMove(tuple((VmName(vm), NodeId(at)) for vm, at in vms), NodeId(to), why) for vms, to, why, *_ in moves)
        return Agenda(tuple(found), str(by), overcommit is True, begun is True)
    except (ValueError, TypeError, RecursionError):
        return NO_AGENDA
