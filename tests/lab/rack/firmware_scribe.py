"""The guest of lab/rack/scribe for a disk of any bus. It writes through the firmware, and ignores the power button.

The other guest drives IDE without DMA. QEMU shows it a write as done that has found no room, and has paused the VM.
"""

from lab import guest

CODE = bytes.fromhex(
    "fa 31c0 8ed8 8ec0 8ed0 bc007c fc"  #  00  cli; segments and stack; cld
    "b081 e83a00"  #                           say BOOTED
    "b90900 fb f4 e2fd"  #                 12  next: wait for nine ticks
    "b402 e83300 7228"  #                      read; jc failed
    "66ff060c7e"  #                            inc dword [0x7e0c]
    "b403 e82700 721c"  #                      write; jc failed
    "668b1e0c7e b90300"  #                     mov ebx, [0x7e0c]; mov cx, 3
    "88d8 247f e81100 66c1eb07 e2f3"  #    34  digit: say bl & 0x7f; shr ebx, 7; loop digit
    "b080 e80600 ebca"  #                      say WROTE; jmp next
    "b082 ebf7"  #                         48  failed: say FAILED; jmp next
    "baf803 ee c3"  #                      4c  say: out 0x3f8, al; ret
    "b001 bb007e b90200 ba8000 cd13 c3"  # 51  the order in ah, for sector 1 and 0x7e00; ret
)


def image() -> bytes:
    """Return the raw disk of the guest."""
    return CODE.ljust(guest.SECTOR - 2, b"\0") + guest.image()[guest.SECTOR - 2 :]
