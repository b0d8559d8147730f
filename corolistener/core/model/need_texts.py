"""The texts of needs, in both directions. No other module of the core knows them.

The texts are a stored format: rows and reports contain them, `NeedsId` is their checksum, and earlier releases decide by how
they begin. So no text may ever change (tests/released/test_later.py). Messages and JSON answers show the same texts.

A text has the form `KIND NAME`, for example `bridge vmbr0`. effects/vm/needs has the kinds that the nodes examine.
"""

from collections.abc import Iterable
from functools import lru_cache

from corolistener.core.model.ties import Tie, TieCause, TieKind
from corolistener.core.model.vm_later import Losses, Need, Needs
from corolistener.ids import VmName

COPIES = "corolistener 0.4.0 or later"
"""Stands for `Needs.copied`. Every member meets this need."""
_TIE = "its"
_VOLUME = "volume "
_MIRROR = "mirror "
_MEDIUM = "medium "
_CONSOLE = "console "
_LINKS = ("bridge ", "device ")
_BEGINNINGS = {
    TieKind.LOCAL_DISK: "its local disk",
    TieKind.SAVED: "its saved memory",
    TieKind.NEWEST: "its newest definition",
    TieKind.LAST_DISKS: "its last disks",
    TieKind.VARIABLES: "its firmware variables",
    TieKind.TPM_STATE: "its TPM state",
}
"""The sentences of the plain ties. Any sentence that begins so is a tie of that kind."""
_SENTENCES = {
    **{Tie(kind): sentence for kind, sentence in _BEGINNINGS.items()},
    Tie(TieKind.CHANGES, TieCause.HOLD): "its changes during the hold",
    Tie(TieKind.CHANGES, TieCause.UNWATCHED): "its possible changes during the hold (a keeper could not check)",
    Tie(TieKind.LAST_DISKS, TieCause.HOLD): "its last disks (it was changed during a hold)",
    Tie(TieKind.LAST_DISKS, TieCause.EARLIER_HOLD): "its last disks (it was changed during an earlier hold)",
    Tie(TieKind.LAST_DISKS, TieCause.MAY_HAVE_LEFT): "its last disks (it may have migrated out of the cluster)",
    Tie(TieKind.LAST_DISKS, TieCause.LEFT): "its last disks (it has migrated out of the cluster)",
}
_TIES = {sentence: tie for tie, sentence in _SENTENCES.items()}
_AROUND_DETAILS = {
    (TieKind.LOCAL_DISK, TieCause.PLACE): ("its local disk ", ""),
    (TieKind.LAST_DISKS, TieCause.RAN): ("its last disks (it ran ", ")"),
    (TieKind.VARIABLES, TieCause.PLACE): ("its firmware variables in ", ""),
    (TieKind.VARIABLES, TieCause.NOT_COPIED): ("its firmware variables (not copied: ", ")"),
    (TieKind.TPM_STATE, TieCause.PLACE): ("its TPM state in ", ""),
    (TieKind.TPM_STATE, TieCause.NOT_COPIED): ("its TPM state (not copied: ", ")"),
}
"""The words before and after the `detail` of a tie."""


def format_need(need: Need) -> str:
    """Return the text of a need."""
    if isinstance(need, str):
        return need
    if need.cause is TieCause.UNKNOWN:
        return need.detail
    if need in _SENTENCES:
        return _SENTENCES[need]
    before, after = _AROUND_DETAILS[need.kind, need.cause]
    return before + need.detail + after


def join_needs(needs: Iterable[Need], between: str = ", ") -> str:
    """Return the texts of these needs for a message."""
    return between.join(map(format_need, needs))


def kind_of(text: str) -> str:
    """Return the name by which a node reports that it lacks every need like this one."""
    return text.partition(" ")[0]


def is_tie(text: str) -> bool:
    return kind_of(text) == _TIE


def _parse_tie(sentence: str) -> Tie:
    if sentence in _TIES:
        return _TIES[sentence]
    for (kind, cause), (before, after) in _AROUND_DETAILS.items():
        if sentence.startswith(before) and sentence.endswith(after):
            return Tie(kind, cause, sentence.removeprefix(before).removesuffix(after))
    kinds = (kind for kind, beginning in _BEGINNINGS.items() if sentence.startswith(beginning))
    return Tie(next(kinds, TieKind.UNKNOWN), TieCause.UNKNOWN, sentence)


def _texts_after_prefix(beginning: str, texts: Iterable[str]) -> frozenset[str]:
    return frozenset(each.removeprefix(beginning) for each in texts if each.startswith(beginning))


def parse_needs(texts: Iterable[str]) -> Needs:
    found = frozenset(texts)
    ties = frozenset(filter(is_tie, found))
    return Needs(
        resources=frozenset(each for each in found - ties - {COPIES} if not each.startswith((_VOLUME, _MIRROR))),
        volumes=_texts_after_prefix(_VOLUME, found),
        mirrors=_texts_after_prefix(_MIRROR, found),
        ties=frozenset(map(_parse_tie, ties)),
        copied=COPIES in found,
    )


def format_needs(needs: Needs) -> list[str]:
    """Return the texts of all these needs, sorted."""
    return sorted([*texts_without_ties(needs), *map(format_need, needs.ties)])


def texts_without_ties(needs: Needs) -> frozenset[str]:
    """Return the texts of those needs that a node can lack: all but the ties."""
    names = needs.resources.union(map(volume_need, needs.volumes), map(mirror_need, needs.mirrors))
    return names | {COPIES} if needs.copied else names


def parse_losses(texts: Iterable[str]) -> Losses:
    found = frozenset(texts)
    ties = frozenset(filter(is_tie, found))
    return Losses(
        media=_texts_after_prefix(_MEDIUM, found),
        consoles=_texts_after_prefix(_CONSOLE, found),
        overruled=frozenset(map(_parse_tie, ties)),
        unknown=frozenset(each for each in found - ties if not each.startswith((_MEDIUM, _CONSOLE))),
    )


def format_losses(losses: Losses) -> list[str]:
    """Return the texts of all these losses, sorted."""
    media = (_MEDIUM + each for each in losses.media)
    consoles = (_CONSOLE + each for each in losses.consoles)
    return sorted([*media, *consoles, *map(format_need, losses.overruled), *losses.unknown])


def volume_need(path: str) -> str:
    return _VOLUME + path


def mirror_need(name: str) -> str:
    return _MIRROR + name


def free_name_need(name: VmName) -> str:
    """Return the need that no other VM on the node has this name. The master checks this for every VM and node."""
    return f"name {name}"


def resources_for_device(device: str) -> list[str]:
    """Return the resources that name this network device."""
    return [each + device for each in _LINKS]


def network_devices_in(resources: Iterable[str]) -> set[str]:
    """Return the network devices that these resources name."""
    return {each.partition(" ")[2] for each in resources if each.startswith(_LINKS)}


@lru_cache(maxsize=1 << 10)
def resources_for_cpu(cpu: str) -> frozenset[str]:
    """Return the resources for a CPU description (`MODEL -DISABLED +REQUIRED ...`).

    Each required feature is a separate resource, so that an error message can name the missing feature.
    """
    words = cpu.split()
    model = " ".join(("cpu", *(word for word in words if not word.startswith("+"))))
    return frozenset([model, *(f"cpu-feature {word[1:]}" for word in words if word.startswith("+"))] if words else [])
