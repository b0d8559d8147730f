"""For scripts/test: `due TURN` prints the parts that have work, `add PART OUTCOME` records a part without pytest, `report`."""

import sys

from record.content import Content
from record.results import PARTS, PASSED, SECOND_TRY, TOP, Part, Result, report


def is_due(name: str, turn: str, content: Content) -> bool:
    part = Part(name)
    states = part.by_state(content).keys()
    if states and states <= {PASSED, SECOND_TRY}:
        return False
    if turn == "failures":
        return bool(part.failures())
    return name not in part.failures()


match sys.argv[1:]:
    case ["due", turn]:
        content = Content(TOP)
        print(*(name for name in PARTS if is_due(name, turn, content)))
    case ["add", name, outcome]:
        content = Content(TOP)
        Part(name).expect(content, {name: content.whole})
        Part(name).add(Result(name, content.whole, outcome))
    case ["report"]:
        sys.exit(0 if report() else 1)
    case _:
        sys.exit(__doc__)
