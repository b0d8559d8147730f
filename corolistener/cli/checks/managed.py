"""Checks of the managed VMs from this node: whether the VM witness can ping them."""

import shutil
from collections.abc import Iterator, Sequence

from corolistener.cli.checks.findings import ERROR, OK, WARNING, Check, Finding, Found
from corolistener.cli.common import session, vm_text
from corolistener.client import ClientError, connect_to_read
from corolistener.host.programs import ENVIRONMENT
from corolistener.host.vm_addresses import located
from corolistener.wire.answers.vms import Vms

DAEMON_S, LOOK_UP_S = 0.8, 0.5
NAMES_MOST = 5


def checks(found: Found) -> list[Check]:
    """Return the checks that the settings call for. A node without a hypervisor is a witness too."""
    return [Check("witness", _witness, "the resolver")] * (found.settings.fencing.witness == "ping")


def _ask(found: Found) -> Vms | None:
    """Return all managed VMs. Return None without a daemon, which another check reports."""
    try:
        with connect_to_read(found.settings.paths.run, DAEMON_S) as daemon:
            return session.vms(daemon)
    except ClientError:
        return None


def _some(names: Sequence[str]) -> str:
    return f"{vm_text.count(len(names))} ({', '.join(names[:NAMES_MOST])}{', ...' * (len(names) > NAMES_MOST)})"


def _witness(found: Found) -> Iterator[Finding]:
    """Check that fping is installed, and that each VM that should run has an address. Nothing is pinged."""
    if shutil.which("fping", path=ENVIRONMENT["PATH"]) is None:
        yield Finding(ERROR, "witness", "this node cannot ping VMs: apt-get install fping")
    if not found.settings.agents:
        yield Finding(WARNING, "witness", "it has no effect, because it only delays fence agents, and this node has none")
    if (told := _ask(found)) is None:
        return
    targets = located({vm["name"]: vm["addresses"] for vm in told["vms"] if vm["on"]}, LOOK_UP_S)
    if unknown := [name for name, addresses in targets.items() if not addresses]:
        mend = "add the name to DNS, run a guest agent, or put the address into the metadata (docs/fencing.md)"
        yield Finding(WARNING, "witness", f"this node cannot ping {_some(unknown)}, for lack of an address: {mend}")
    else:
        yield Finding(OK, "witness", "every running VM has an address")
