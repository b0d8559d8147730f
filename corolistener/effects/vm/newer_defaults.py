"""Removes from a definition what a newer libvirt has added by itself, so that the VM still boots on an older host.

A newer libvirt adds the same again when it defines the VM. `virsh dumpxml --migratable` has this purpose too, but libvirt does
not answer during some jobs (effects/vm/jobs), and it keeps a watchdog that libvirt 9.0 refuses.

All functions take XML in canonical form: sorted attributes in double quotes, no empty-element tags, no white space.
"""

import re

WATCHDOG = re.compile(r'<watchdog action="(?P<action>[a-z-]+)" model="(?P<model>[a-z0-9]+)">')
OS = re.compile(r'<os(?: firmware="[a-z]+")?>(?:(?!<os[ >]).)*?</os>', re.DOTALL)
LOADER_WITH_PATH = re.compile("<loader[^<>]*>/")
SELECTION = re.compile(r'(?<=^<os) firmware="[a-z]+"|<firmware>(?:<feature [^<>]*></feature>)*</firmware>')
FORMAT = re.compile(r' (?:format|templateFormat)="([a-z0-9]+)"')


def without_newer_defaults(text: str) -> str:
    text = _without_implicit_watchdog(text)
    text = OS.sub(lambda found: _without_firmware_selection(found[0]), text)
    return text.replace('<topology clusters="1"', "<topology")


def _without_implicit_watchdog(text: str) -> str:
    """Since 9.1, libvirt lists the watchdog of the q35 chipset. Its action is that of the VM's first watchdog, or `reset`."""
    actions = (each["action"] for each in WATCHDOG.finditer(text) if each["model"] != "itco")
    implicit = next(actions, "reset")
    return text.replace(f'<watchdog action="{implicit}" model="itco"></watchdog>', "")


def _without_firmware_selection(element: str) -> str:
    """Since 9.2, libvirt names both the firmware's files and the criteria that select them. libvirt 9.0 accepts only either.

    The files stay, because they belong to the VM's variables. With another format than raw, libvirt 9.0 must refuse the
    definition: it would ignore the format, and misread the variables.
    """
    if not LOADER_WITH_PATH.search(element) or set(FORMAT.findall(element)) - {"raw"}:
        return element
    return FORMAT.sub("", SELECTION.sub("", element))
