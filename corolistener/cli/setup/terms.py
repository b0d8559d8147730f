"""Compares a joining machine with what the cluster asks of it, before either is changed."""

import argparse
from pathlib import Path

from corolistener.cli.checks import mirror_host
from corolistener.cli.common.parser import complain
from corolistener.cli.hooks import hooks
from corolistener.cli.setup import mirroring, qdevice_client
from corolistener.core.model.mirrors import same_group_refusal
from corolistener.errors import RequestRefused
from corolistener.host import volume_groups
from corolistener.settings.words import NONE
from corolistener.wire.pull import Terms


def refuse_unusable_options(args: argparse.Namespace) -> None:
    """Refuse a --mirror that no cluster could use. Raises RequestRefused, EffectError."""
    if not mirroring.is_requested(args):
        return
    if args.vms == NONE:
        raise RequestRefused("bad-request", "--mirror needs a hypervisor: leave out `--vms none`")
    if why := next(mirror_host.unmet_requirements(None, args.mirror, None), "") or mirror_host.why_group_not_own(args.mirror):
        raise RequestRefused("unfit", why)


def check_and_choose_group(args: argparse.Namespace, terms: Terms) -> str | None:
    """Return this machine's volume group for mirrors, if it gets one. Raises RequestRefused, ConfigError, EffectError."""
    if terms.qnetd is not None and (why := qdevice_client.why_unusable(*terms.qnetd)):
        raise RequestRefused("unfit", why)
    if args.vms == NONE:
        return None
    if not Path(hooks.DIRECTORY).parent.is_dir():
        raise RequestRefused("no-libvirt", "libvirt is not installed here: install it, or give `--vms none`")
    return None if args.mirror == NONE else _choose_mirror_group(args.mirror, terms)


def _choose_mirror_group(given: str | None, terms: Terms) -> str | None:
    """Return this machine's volume group for mirrors, or None. The second node must hold mirrors. Any further node holds them
    if it can."""
    group = given or terms.group
    why = _why_group_is_unusable(group, terms) if group else "the member names no volume group"
    if not why:
        return group
    if given:
        raise RequestRefused("unfit", why)
    if terms.second:
        raise RequestRefused("unfit", f"{why}; `--mirror` names another group, or none")
    complain(f"this node will hold no mirrors, because {why}; `corolistener init --mirror GROUP` adds them later")
    return None


def _why_group_is_unusable(group: str, terms: Terms) -> str:
    if why := next(mirror_host.unmet_requirements(None, group, terms.network), "") or mirror_host.why_group_not_own(group):
        return why
    if terms.fingerprint and terms.fingerprint == volume_groups.read_fingerprint(group):
        return same_group_refusal(group, "this machine and the member")
    return ""
