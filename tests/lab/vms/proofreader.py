"""A guest that notices if its disk is not as it has left it.

It counts in sectors 1 and 2 by turns, in the format of lab/guest. Before each write, it compares both with its memory. A guest
that was stopped just before a write overwrites one sector blindly, but then finds the other one changed.
After a difference, it writes the two remembered and the two found sectors to COMPLAINT, and halts.
If it is killed before that, the two counts stay apart for good, because the next boot goes on from what it reads.
"""

from pathlib import Path

from lab import guest
from lab.guest import COUNTS, SECTOR

COMPLAINT = 8
CODE = bytes.fromhex(
    "fa 31c0 8ed8 8ec0 8ed0 bc007c fc fb"  # 00  cli; segments and stack; cld; sti
    "bb007e e83b00"  #                           mov bx, 0x7e00 (remembered); call read
    "66ff4708 b90200"  #                         inc dword [bx + 8]: starts; mov cx, 2 (sector 1)
    "66ff470c"  #                            1b  next: inc dword [bx + 12]: count
    "b80103 e83000 f4"  #                        mov ax, 0x0301 (write one sector); call disk; hlt
    "60 bb0082 e82200"  #                        pusha; mov bx, 0x8200 (found); call read
    "be007e 89df b90002 f3a7"  #                 mov si, 0x7e00; mov di, bx; mov cx, 512; repe cmpsw
    "61 7508"  #                                 popa; jne complain
    "80f7fe 80f101 ebd9"  #                      xor bh, 0xfe; xor cl, 1: the other sector; jmp next
    "bb007e b109"  #                         42  complain: mov bx, 0x7e00; mov cl, 9 (sector 8)
    "b80403 e80800 fa f4"  #                     mov ax, 0x0304 (write four sectors); call disk; cli; hlt
    "b80202 b90200"  #                       4f  read: mov ax, 0x0202 (read two sectors); mov cx, 2
    "ba8000 cd13 c3"  #                      55  disk: mov dx, 0x80; int 0x13; ret
)


def image() -> bytes:
    """Return the raw disk of the guest."""
    return CODE.ljust(SECTOR - 2, b"\0") + guest.image()[SECTOR - 2 :]


def complaint(disk: Path) -> str:
    """Return how the disk shows that a guest has missed or undone a write; empty if it does not."""
    with disk.open("rb") as file:
        data = file.read((COMPLAINT + 4) * SECTOR)
    sectors = [guest.Counts(*COUNTS.unpack_from(data, at)[1:]) for at in range(0, len(data), SECTOR)]
    if sectors[COMPLAINT].starts:
        counts = [each.count for each in sectors[COMPLAINT:]]
        return f"writes are lost: the guest has written {counts[:2]}, and then read {counts[2:]}"
    first, second = sectors[1:3]
    if not 0 <= first.count - second.count <= first.starts:  # each boot begins with the first sector
        return f"writes are lost: the guest has counted by turns, but left {first.count} and {second.count}"
    return ""
