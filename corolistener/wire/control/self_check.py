"""What `corolistener check` passes to the daemon."""

from typing import Annotated

import msgspec

from corolistener.core.model.findings import MOST, Findings


class CheckReport(msgspec.Struct, frozen=True):
    """`settings`: the absolute path of the file that was checked. `complete`: False if a check got no answer."""

    settings: str
    findings: Annotated[Findings, msgspec.Meta(max_length=2 * MOST)]
    complete: bool = True
