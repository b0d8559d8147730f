"""A definition is the same on libvirt 9.0 and 11.3. tests/lab/install/test_mixed_debian.py has the real ones."""

import pytest

from corolistener.core.model.vm import Vm
from corolistener.effects.vm.domain_xml import canonical_definition
from corolistener.effects.vm.starting import choose_definition
from corolistener.effects.vm.trial.sanitizer import strip_for_trial

FILES = "<loader readonly='yes' type='pflash'{}>/usr/share/OVMF/CODE.fd</loader><nvram template='/VARS.fd'{}>/web.fd</nvram>"
CRITERIA = "<firmware><feature enabled='no' name='secure-boot'/></firmware>"
RAW = FILES.format(" format='raw'", " templateFormat='raw' format='raw'")
ITCO = "<watchdog model='itco' action='{}'/>"
CARD = "<watchdog model='i6300esb' action='poweroff'><address type='pci'/></watchdog>"


def domain(system: str = "", devices: str = "") -> str:
    return f"<domain>{system}<devices>{devices}</devices></domain>"


@pytest.mark.parametrize(
    ("newer", "older"),
    [
        (domain(devices=ITCO.format("reset")), domain()),
        (domain(devices=CARD + ITCO.format("poweroff")), domain(devices=CARD)),
        (domain(f"<os firmware='efi'>{CRITERIA}{RAW}</os>"), domain(f"<os>{FILES.format('', '')}</os>")),
        (domain(f"<os>{RAW}</os>"), domain(f"<os>{FILES.format('', '')}</os>")),
        (domain("<cpu><topology dies='1' clusters='1'/></cpu>"), domain("<cpu><topology dies='1'/></cpu>")),
    ],
)
def test_what_libvirt_has_added_is_not_stored(newer: str, older: str) -> None:
    assert canonical_definition(newer) == canonical_definition(older)


@pytest.mark.parametrize(
    ("xml", "kept"),
    [
        (domain(devices=ITCO.format("none")), b"itco"),
        (domain(f"<os firmware='efi'>{CRITERIA}<loader secure='yes'/></os>"), b'<os firmware="efi"><firmware>'),
        (domain(f"<os firmware='efi'>{RAW.replace('raw', 'qcow2')}</os>"), b'<os firmware="efi"><loader format="qcow2"'),
        (domain("<cpu><topology clusters='12'/></cpu>"), b'clusters="12"'),
    ],
)
def test_what_a_user_has_chosen_stays(xml: str, kept: bytes) -> None:
    assert kept in canonical_definition(xml)


def test_what_0_8_0_has_stored_on_a_newer_host_is_tried_and_defined_without_it() -> None:
    stored = b'<domain><devices><watchdog action="reset" model="itco"></watchdog></devices></domain>'
    found, why = choose_definition(None, Vm("web", 1, definition="old"), lambda name, definition: stored, own=False)
    assert (found, why) == (canonical_definition(domain()), "")
    assert "itco" not in strip_for_trial(stored)
