"""The lab's guest: a boot sector that counts on its own disk, so that its image shows whether the guest executes.

It needs 16 MiB of memory, no download, 0.1 s to boot and 0.5 % of a processor core, because it halts between two counts. Sector
1 of its image, little-endian:

    0   8 bytes  "corolab" and a zero: never changed by the guest
    8   u32      starts: how often the guest has booted from this image
    12  u32      count: rises by one eight times a second, on whichever node the guest runs

The guest turns itself off when ACPI's power button is pressed (`virsh shutdown`). This works only with the machine type "pc".
It boots from any bus. The lab prefers IDE, because the firmware's access to virtio needs ten times as much processor time.
"""

import struct
from pathlib import Path
from typing import NamedTuple

SECTOR = 512
MAGIC = b"corolab\0"
COUNTS = struct.Struct("<8sII")

# 16-bit code at 0000:7c00. Sector 1 is kept at 0000:7e00. At 0x600 the firmware puts the power management of "pc".
# The clock is the RTC at 8 Hz with its own interrupt handler: the firmware's clock would wake the guest 18 times a second.
CODE = bytes.fromhex(
    "fa 31c0 8ed8 8ec0"  #   00  cli; xor ax, ax; mov ds, ax; mov es, ax
    "8ed0 bc007c"  #             mov ss, ax; mov sp, 0x7c00
    "c706c0016f7c a3c201"  #     mov word [0x70 * 4], 0x7c00 + clock; mov [0x70 * 4 + 2], ax: interrupt 8 is 0x70
    "b80a2d e84d00"  #           mov ax, 0x2d0a (register A: 8 Hz); call rtc
    "b80b42 e84700"  #           mov ax, 0x420b (register B: periodic interrupt); call rtc
    "b0fb e621 b0fe e6a1"  #     mov al, 0xfb; out 0x21, al; mov al, 0xfe; out 0xa1, al: only interrupt 8
    "ba0206 b80001 ef"  #        mov dx, 0x602 (power management: enable); mov ax, 0x100 (power button); out dx, ax
    "b80102 e82600"  #           mov ax, 0x0201 (read one sector); call disk
    "66ff06087e"  #              inc dword [0x7e08]: starts
    "66ff060c7e"  #          3b  next: inc dword [0x7e0c]: count
    "b80103 e81600"  #           mov ax, 0x0301 (write one sector); call disk
    "ba0006 ed f6c401 7505"  #   mov dx, 0x600 (power management: status); in ax, dx; test ah, 1 (power button); jnz off
    "fb f4 fa ebe7"  #           sti; hlt; cli; jmp next
    "ba0406 b80020 ef f4"  # 54  off: mov dx, 0x604 (power management: control); mov ax, 0x2000 (soft off); out dx, ax; hlt
    "bb007e b90200"  #       5c  disk: mov bx, 0x7e00; mov cx, 2 (cylinder 0, second sector)
    "ba8000 cd13 c3"  #          mov dx, 0x80 (head 0, first disk); int 0x13; ret
    "e670 88e0 e671 c3"  #   68  rtc: out 0x70, al; mov al, ah; out 0x71, al; ret
    "50 b00c e670 e471"  #   6f  clock: push ax; mov al, 12; out 0x70, al; in al, 0x71: acknowledged
    "b020 e6a0 e620 58 cf"  #    mov al, 0x20; out 0xa0, al; out 0x20, al; pop ax; iret
)


class Counts(NamedTuple):
    """The counters that the guest has written into its image."""

    starts: int
    count: int


def image(size: int = 1 << 20) -> bytes:
    """Return a disk image from which the guest boots. It has never been started."""
    boot = CODE.ljust(SECTOR - 2, b"\0") + b"\x55\xaa"
    return (boot + COUNTS.pack(MAGIC, 0, 0)).ljust(size, b"\0")


def counts(path: Path) -> Counts:
    """Return the counters that are in the image now. Raise ValueError if the image was not made by `image`."""
    with path.open("rb") as file:
        file.seek(SECTOR)
        magic, starts, count = COUNTS.unpack(file.read(COUNTS.size))
    if magic != MAGIC:
        raise ValueError(f"{path} is no image of the lab's guest")
    return Counts(starts, count)
