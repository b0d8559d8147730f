"""A guest that reports each acknowledged write, and the record of its reports.

Twice a second, the guest reads the count of lab/guest from its disk, adds one, and writes it. Once that is acknowledged,
the guest sends the count to its serial port, which QEMU forwards over CONTROL. So a count that is reported twice was lost.
The guest drives the disk itself, because the firmware would spin while a write waits, and give it up after 32 s.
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
    "fa 31c0 8ed8 8ec0 8ed0 bc007c fc"  #  00  cli; segments and stack; cld
    "c706c001c17c a3c201"  #                   interrupt 8 calls clock
    "b80a2e e89e00 b80b42 e89800"  #           the RTC interrupts at 4 Hz
    "b0fb e621 b0fe e6a1"  #                   no other interrupt
    "ba0206 b80001 ef"  #                      enable the power button
    "b081 e85100"  #                           say BOOTED
    "ba0006 ed f6c401 7540"  #             36  next: if the power button was pressed, jump to off
    "b320 e84800 e86600 7532"  #               order a read; call await; jnz failed
    "b2f0 f36d 66ff060c7e"  #                  rep insw; inc dword [0x7e0c]
    "b330 e83500 b2f0 f36f"  #                 order a write; rep outsw
    "e84f00 751b 668b1e0c7e b103"  #           call await; jnz failed; mov ebx, [0x7e0c]; mov cl, 3
    "88d8 247f e81900 66c1eb07 e2f3"  #    67  digit: say bl & 0x7f; shr ebx, 7; loop digit
    "b080 e80e00 ebbb"  #                      say WROTE; jmp next
    "b082 ebf7"  #                         7b  failed: say FAILED; jmp next
    "ba0406 b80020 ef f4"  #               7f  off
    "baf803 ee c3"  #                      87  say: out 0x3f8, al; ret
    "baf601 b0e0 ee b2f2 b001 ee"  #       8c  order: the first disk on IDE, one sector,
    "42 ee b000 42 ee 42 ee"  #                which is sector 1;
    "b2f7 88d8 ee be007e 89f7 b90001 c3"  #    the command in bl; si = di = 0x7e00; cx = 256; ret
    "fb f4 fa b2f7 ec a880 75f6 a821 c3"  #  ad  await: hlt until the disk is not busy; test its errors; ret
    "e670 88e0 e671 c3"  #                 ba  rtc, as in lab/guest
    "50 b00c e670 e471 b020 e6a0 e620 58 cf"  # c1  clock, as in lab/guest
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
