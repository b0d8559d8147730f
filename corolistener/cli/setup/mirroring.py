"""What `init --mirror` and `join` do to make this machine a host of mirrors."""

import argparse
from collections.abc import Mapping
from typing import Any

from corolistener.cli.checks import mirror_host
from corolistener.core.model.mirrors import DIRECTORY
from corolistener.errors import RequestRefused
from corolistener.host import lvm_filter
from corolistener.settings import meanings
from corolistener.settings import types as kinds
from corolistener.settings.schema import Settings
from corolistener.settings.words import NONE, means_no_value

GROUP = "vms.mirror_group"
USED = ("vms", "mirrors")
VERIFY_DAYS = 30


def parse_group_or_none(text: str) -> str:
    """Parse the value of --mirror."""
    return NONE if means_no_value(text) else _parse_as_kind(kinds.LVM_GROUP, text)


def parse_network(text: str) -> str:
    """Parse the value of --mirror-network."""
    meant = meanings.parse_typed_value("mirror_network", kinds.NETWORK, text.strip())
    return _parse_as_kind(kinds.NETWORK, str(meant or text))


def _parse_as_kind(kind: kinds.Kind, text: str) -> str:
    try:
        return str(kind.accept(text.strip()))
    except ValueError:
        raise argparse.ArgumentTypeError(f"expected {kind.expected}, found {text!r}") from None


def is_requested(args: argparse.Namespace) -> bool:
    return args.mirror not in (None, NONE)


def is_unfinished(args: argparse.Namespace, found: Settings) -> bool:
    """Return whether --mirror would change a file of this machine. Raises EffectError."""
    return is_requested(args) and (found.vms.mirror_group is None or lvm_filter.can_add())


def needed_shared_settings(
    args: argparse.Namespace, found: Settings, given: Mapping[tuple[str, str], Any]
) -> dict[tuple[str, str], Any]:
    """Return the shared settings that the options of `init` need besides those `given`.

    Raises RequestRefused if this machine can hold no mirrors, or EffectError.
    """
    if not is_requested(args):
        if args.mirror_network:
            raise RequestRefused("bad-request", "--mirror-network needs --mirror, the volume group")
        return {}
    uri = given.get(("vms", "uri"), found.vms.uri)
    if uri is None:
        raise RequestRefused("bad-request", "--mirror needs --vms, the hypervisor")
    for why in mirror_host.unmet_requirements(uri, args.mirror, found.vms.mirror_network or args.mirror_network):
        raise RequestRefused("unfit", why)
    if DIRECTORY in found.vms.shared_storage and not found.vms.has_mirrors():
        mend = "rename that group, and take it out of vms.shared_storage"
        raise RequestRefused("unfit", f"mirrors need {DIRECTORY}, which this cluster uses as a volume group: {mend}")
    settings = _first_mirror_settings(found)
    storages = given.get(("vms", "shared_storage"), found.vms.shared_storage)
    if found.vms.mirror_group is None and (why := mirror_host.why_group_not_own(args.mirror, storages)):
        raise RequestRefused("unfit", why)
    if DIRECTORY not in storages:
        settings["vms", "shared_storage"] = [*storages, DIRECTORY]
    if args.mirror_network and found.vms.mirror_network is None:
        settings["vms", "mirror_network"] = args.mirror_network
    return settings


def _first_mirror_settings(found: Settings) -> dict[tuple[str, str], Any]:
    """Return the settings that switch mirrors on, and schedule scrubs for the first mirrors. A cluster that has mirrors already
    gets no schedule of scrubs unasked."""
    settings: dict[tuple[str, str], Any] = {}
    if not found.vms.mirrors:
        settings[USED] = True
    if not found.vms.has_mirrors() and found.vms.mirror_verify_days is None:
        settings["vms", "mirror_verify_days"] = VERIFY_DAYS
    return settings


def plan_lines(args: argparse.Namespace) -> list[str]:
    """Return the lines for the plan of `init`. Raises EffectError."""
    if not is_requested(args):
        return []
    lines = [f"keep this node's copies of mirrors in the volume group {args.mirror}"]
    if lvm_filter.can_add():
        lines.append(f"hide mirrors from this machine's LVM, with a global_filter in {lvm_filter.CONF}")
    return lines


def hide_from_lvm(found: Settings) -> None:
    """Add LVM's filter on a host of mirrors. `check` reports a filter of the user's that does not serve. Raises EffectError."""
    if found.vms.mirror_group is not None and lvm_filter.can_add():
        lvm_filter.add()
        print(f"added a global_filter to {lvm_filter.CONF}")
