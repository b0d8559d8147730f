"""One trial start."""

from collections.abc import Iterable
from pathlib import PurePath
from xml.etree import ElementTree

import libvirt

from corolistener.effects.vm.connections import Connection, libvirt_error_code, libvirt_error_message
from corolistener.effects.vm.trial import packages
from corolistener.effects.vm.trial.harmless import strip_for_trial

NO_TRIAL = (libvirt.VIR_ERR_NO_SUPPORT, libvirt.VIR_ERR_ACCESS_DENIED, libvirt.VIR_ERR_OPERATION_DENIED)
"""With these errors, libvirt refuses the question and not the definition."""


def why_start_would_fail(connection: Connection, text: bytes, shares: Iterable[str], memo: dict[packages.Command, str]) -> str:
    """Return why this node would not start the definition, or ''. Blocks. Raises libvirtError if the connection ends."""
    top = ElementTree.fromstring(text)
    emulator = PurePath(top.findtext("devices/emulator", ""))
    if any(emulator.is_relative_to(share) for share in shares if share):
        return ""  # libvirt examines an emulator under a lock that every start needs, and the share may hang
    try:
        native = connection.domainXMLToNative("qemu-argv", strip_for_trial(text))
    except libvirt.libvirtError as error:
        if not connection.isAlive():
            raise
        return "" if libvirt_error_code(error) in NO_TRIAL else libvirt_error_message(error)
    return packages.find_missing_part(top, native, memo)
