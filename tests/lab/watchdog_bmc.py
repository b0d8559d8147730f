"""A BMC for a guest, which answers the first try of each change of its watchdog with "node busy"."""

import contextlib
import re
import socket
import tempfile
import threading

END_OF_MESSAGE, END_OF_COMMAND = b"\xa0", b"\xa1"
DONE, BUSY, UNKNOWN = b"\0", b"\xc0", b"\xc1"
APPLICATION = 6
SET_TIMER, GET_TIMER = 0x24, 0x25
FIXED = {
    0x01: DONE + b"\x20\0\x01\0\x02" + bytes(6),  # the device's id, with IPMI 2.0
    0x22: DONE,  # a feed
    0x2E: DONE,  # the others set and get flags
    0x2F: DONE + b"\0",
    0x30: DONE,
    0x31: DONE + b"\0",
}


class Bmc:
    """It never arms a timeout of `never_s`, and answers no question while a timeout of `mute_s` is tried."""

    def __init__(self, never_s, mute_s):
        self.never = (10 * never_s).to_bytes(2, "little")
        self.mute = (10 * mute_s).to_bytes(2, "little")
        self.timer = bytes(6)
        self.tried = b""

    def answer(self, command, data):
        if command == GET_TIMER:
            return BUSY if self.tried[4:] == self.mute else DONE + self.timer + self.timer[4:]
        if command != SET_TIMER:
            return FIXED.get(command, UNKNOWN)
        is_new = data != self.tried
        self.tried = data
        if is_new or (data[1] and data[4:] == self.never):
            return BUSY
        self.timer = data
        return DONE

    def reply(self, escaped):
        frame = re.sub(rb"\xaa(.)", lambda found: bytes([found[1][0] & ~0x10]), escaped)
        number, function, command = frame[:3]
        answer = self.answer(command, frame[3:-1]) if function >> 2 == APPLICATION else UNKNOWN
        reply = bytes([number, function | 4, command]) + answer
        reply += bytes([-sum(reply) % 256])
        return re.sub(rb"[\xa0\xa1\xaa]", lambda found: bytes([0xAA, found[0][0] | 0x10]), reply) + END_OF_MESSAGE

    def serve(self, listener):
        with contextlib.suppress(OSError), listener.accept()[0] as link:
            frame = b""
            while byte := link.recv(1):
                if byte == END_OF_MESSAGE:
                    link.sendall(self.reply(frame))
                frame = b"" if byte in (END_OF_MESSAGE, END_OF_COMMAND) else frame + byte


@contextlib.contextmanager
def busy_bmc(never_s, mute_s):
    """Yield QEMU's options for such a BMC."""
    with tempfile.TemporaryDirectory() as place, socket.create_server(f"{place}/bmc", family=socket.AF_UNIX) as listener:
        threading.Thread(target=Bmc(never_s, mute_s).serve, args=[listener], daemon=True).start()
        yield (
            *("-chardev", f"socket,id=link,path={place}/bmc,reconnect=1"),
            *("-device", "ipmi-bmc-extern,id=bmc,chardev=link", "-device", "isa-ipmi-kcs,bmc=bmc"),
        )
