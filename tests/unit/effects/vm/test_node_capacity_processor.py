"""What a real libvirt with KVM reports about the host's processor."""

import asyncio
import re
from pathlib import Path

import pytest

from .stages import Qemu, eventually, opened

pytestmark = pytest.mark.skipif(not Path("/dev/kvm").exists(), reason="needs KVM")


def test_a_node_reports_its_processor(privileged: Qemu) -> None:
    vendor_line = re.findall("vendor_id.*", Path("/proc/cpuinfo").read_text())[0]

    async def story() -> None:
        async with opened(privileged):
            await eventually(lambda: any(privileged.told.capacities), lambda: privileged.told.capacities)
            found = privileged.told.capacities[-1].processor
            assert found.vendor in vendor_line
            assert "sse2" in found.features
            assert "ia64" in found.absent

    asyncio.run(story())
