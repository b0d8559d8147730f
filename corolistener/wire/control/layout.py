"""The answer to `layout`. The snapshot is compressed, so that the VMs of a large cluster fit into one frame."""

import base64
import json
import zlib

import msgspec

from corolistener.answers import vms as answers
from corolistener.core.placement.layout import Layout
from corolistener.errors import RequestRefused
from corolistener.wire.codec import Codec
from corolistener.wire.control.frames import MOST
from corolistener.wire.vm_names import VM_NAMES

TYPE_CHECKING = False  # a command reads the answer without importing the whole core
if TYPE_CHECKING:
    from corolistener.core.questions import Questions

VMS_MOST = 5000
DATA_MOST = MOST - 8192
CODEC = Codec(Layout, msgspec.msgpack, VM_NAMES)


def build_layout_answer(core: "Questions") -> answers.Layout:
    """Return the answer to `layout`. Raises RequestRefused without quorum or an open ledger, or for too many VMs."""
    too_large = RequestRefused("refused", f"losses are planned for at most {VMS_MOST} VMs with at most 1 MiB of data")
    if len(core.version_and_placements()[1]) > VMS_MOST:
        raise too_large
    layout, bearable, tolerate = core.layout_snapshot()
    data = encode_layout(layout)
    local = core.local_networks()
    unprotected = core.unprotected_vms()
    if len(data) + len(json.dumps([local, unprotected])) > DATA_MOST:
        raise too_large
    return {
        "data": data,
        "tolerate": tolerate,
        "bearable": bearable.losses,
        "lose": list(bearable.lost),
        "gaps": list(bearable.gaps),
        "local_networks": local,
        "unprotected_by_node": unprotected,
    }


def encode_layout(layout: Layout) -> str:
    """Return the key `data` of the answer."""
    return base64.b64encode(zlib.compress(CODEC.encode(layout), 1)).decode()


def decode_layout(answer: answers.Layout) -> Layout:
    """Return the snapshot in an answer."""
    return CODEC.decode(zlib.decompress(base64.b64decode(answer["data"])))
