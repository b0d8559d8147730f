"""A guest that reports each acknowledged write, and the record of its reports.

Twice a second, the guest reads the count of lab/guest from its disk, adds one, and writes it. Once that is acknowledged,
the guest sends the count to its serial port, which QEMU forwards over CONTROL. So a count that is reported twice was lost.
The guest drives its virtio disk itself, because the firmware would spin while a write waits.
"""

import socket
import sys
import time
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from lab import guest
from lab.cluster import Cluster
from lab.machine import CHECKOUT
from lab.rack.computer import CONTROL

ADDRESS = f"{CONTROL.prefix}.1"
CALM = (
    "--clock rtc_tickpolicy=delay --controller usb,model=none --graphics none --video none --memballoon none "
    "--xml ./devices/interface/rom/@enabled=no"
)
"""With virt-install's defaults, the timers of each guest take a fifth of a core, and its devices slow every start down."""
WROTE, BOOTED, FAILED = 0x80, 0x81, 0x82
"""The last byte of each report. WROTE follows the count: three bytes of seven bits, the lowest first."""
CODE = bytes.fromhex(
    "fa 31c0 8ed8 8ec0 8ed0 bc007c fc"  #        00  cli; segments and stack; cld
    "c706c001087d a3c201"  #                         interrupt 8 calls clock
    "bf0080 b90018 f3ab"  #                          zero 0x8000 to 0xb000, for the queue and the request
    "b80a2e e8dd00 b80b42 e8d700"  #                 the RTC interrupts at 4 Hz
    "b0fb e621 b0fe e6a1"  #                         no other interrupt
    "ba0206 b80001 ef"  #                            enable the power button
    "66bb00f8ff7f"  #                                ebx: the place before the first PCI device
    "6681c300080000 e88a00"  #                   3f  scan: go to the next place; call pci
    "663df41a0110 75ee"  #                           unless that is a virtio disk, jump to scan
    "b310 e87d00 24fc 89c5"  #                       bp: its first port, of the legacy interface
    "8d5612 b000 ee b003 ee"  #                      reset it, and announce a driver
    "8d5608 66b808000000 66ef"  #                    its queue, of 256 entries, is at 0x8000
    "8d5612 b007 ee"  #                              the driver is ready
    "be177d bf0080 b91800 f3a5"  #                   copy chain into the queue
    "fe0608af"  #                                    the request is for sector 1
    "b081 e84600"  #                                 say BOOTED
    "ba0006 ed f6c401 7535"  #                   88  next: if the power button was pressed, jump to off
    "b80003 e84900 7529"  #                          order a read; jnz failed
    "66ff060c7e"  #                                  inc dword [0x7e0c]
    "b80101 e83c00 751c"  #                          order a write; jnz failed
    "668b1e0c7e b90300"  #                           mov ebx, [0x7e0c]; mov cx, 3
    "88d8 247f e81900 66c1eb07 e2f3"  #          ae  digit: say bl & 0x7f; shr ebx, 7; loop digit
    "b080 e80e00 ebc6"  #                            say WROTE; jmp next
    "b082 ebf7"  #                               c2  failed: say FAILED; jmp next
    "ba0406 b80020 ef f4"  #                     c6  off
    "baf803 ee c3"  #                            ce  say: out 0x3f8, al; ret
    "6689d8 baf80c 66ef b2fc 66ed c3"  #         d3  pci: read the register ebx into eax; ret
    "a200af 88261c80 c60610afff"  #              e0  order: the type in al, the data's flags in ah; no status yet
    "ff060290 8d5610 31c0 ef"  #                     offer chain once more, and notify the disk
    "fb f4 fa 803e10af00 78f6 c3"  #                 hlt until there is a status; test it; ret
    "e670 88e0 e671 c3"  #                      101  rtc, as in lab/guest
    "50 b00c e670 e471 b020 e6a0 e620 58 cf"  # 108  clock, as in lab/guest
    "00af000000000000 10000000 0100 0100"  #    117  chain: the request, 16 bytes at 0xaf00
    "007e000000000000 00020000 0100 0200"  #         the data, 512 bytes at 0x7e00
    "10af000000000000 01000000 0200 0000"  #         the status, 1 byte at 0xaf10
)


class Report(NamedTuple):
    """`at`: a `time.time`. `sender`: the address and port of the instance."""

    at: float
    sender: str
    kind: int
    count: int


def image() -> bytes:
    """Return the raw disk of the guest."""
    return CODE.ljust(guest.SECTOR - 2, b"\0") + guest.image()[guest.SECTOR - 2 :]


class Scribe:
    """Records the reports of one guest, until the lab ends. `option` connects the guest, for virt-install."""

    def __init__(self, lab: Cluster, port: int) -> None:
        self.option = f"{CALM} --serial udp,source.connect_host={ADDRESS},source.connect_service={port}"
        self._file = Path(lab.directory, f"reports-{port}")
        with self._file.open("w") as file:
            lab.bridge.popen(["env", f"PYTHONPATH={CHECKOUT}/tests", sys.executable, "-m", __name__, str(port)], stdout=file)

    def reports(self, kind: int, since: float = 0) -> list[Report]:
        lines = map(str.split, self._file.read_text().split("\n")[:-1])
        found = (Report(float(at), sender, int(said), int(count)) for at, sender, said, count in lines)
        return [each for each in found if each.kind == kind and each.at >= since]

    def steps(self, since: float) -> list[tuple[Report, Report]]:
        """Return each write since that time, after the write before it."""
        return [(old, new) for old, new in pairwise(self.reports(WROTE)) if new.at >= since]

    def lost(self, since: float = 0) -> int:
        """Return how many acknowledged writes the guest has not found again."""
        return sum(max(0, old.count + 1 - new.count) for old, new in self.steps(since))

    def stall_s(self, since: float) -> float:
        """Return the longest time between two writes."""
        return max(new.at - old.at for old, new in self.steps(since))

    def ran_twice(self, since: float = 0) -> bool:
        """Return whether an instance has written after its successor."""
        changes = [(old.sender, new.sender) for old, new in self.steps(since) if old.sender != new.sender]
        return any(first == last for (first, _), (_, last) in pairwise(changes))


def _listen(port: int) -> None:
    digits: dict[tuple[str, int], list[int]] = {}
    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.bind((ADDRESS, port))
        while True:
            data, sender = listener.recvfrom(64)
            for byte in data:
                if byte < WROTE:
                    digits.setdefault(sender, []).append(byte)
                    continue
                own = digits.pop(sender, [])
                if byte != WROTE or len(own) == 3:  # a migration can split a report
                    count = sum(digit << 7 * place for place, digit in enumerate(own))
                    print(time.time(), f"{sender[0]}:{sender[1]}", byte, count, flush=True)


if __name__ == "__main__":
    _listen(int(sys.argv[1]))
