"""Stands in for QEMU's guest agent, because the lab's guest is a boot sector. libvirt and QEMU are real.

As a program, it answers on the socket that its argument names, and prints each time that it is told to set (ns).
"""

import json
import os
import signal
import socket
import struct
import sys

UNIT = "guest-agent"
MAC = "52:54:00:00:00:01"
ADDRESS = "10.9.8.7"
CHANNEL = """<channel type='unix'>
  <source mode='bind' path='{path}'/><target type='virtio' name='org.qemu.guest_agent.0'/><alias name='ua-agent'/>
</channel></devices>
<qemu:override><qemu:device alias='ua-agent'><qemu:frontend>
  <qemu:property name='driver' type='string' value='virtconsole'/>
</qemu:frontend></qemu:device></qemu:override>"""
"""QEMU reports a console as open without a driver in the guest. libvirt asks for that when it starts."""
CLOSED_CHANNEL = "<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>"
QUEUE = 0x400000
"""Where QEMU preloads a virtqueue with the control message that opens the first port. The guest does not use this memory."""
QUEUE_SIZE = 32
CONTROL_QUEUE = 3
PORT_OPEN = 6


def _socket_of(name: str) -> str:
    return f"/run/vm/{name}.agent"


def with_agent(name: str, xml: str) -> str:
    """Return a definition of the lab with the agent's channel."""
    return xml.replace("</devices>", CHANNEL.format(path=_socket_of(name)))


def with_closed_port(name: str) -> str:
    """Return a definition of the lab with the agent's channel, which is not connected before `open_port`."""
    from lab.hypervisor import domain_xml  # the program runs without the lab on its path

    message = QUEUE + 0x2000
    memory = {
        QUEUE: message,  # the first descriptor: its address, and its length
        QUEUE + 8: 8,
        QUEUE + 16 * QUEUE_SIZE: 1 << 16,  # the available ring has one entry
        message: struct.unpack("<Q", struct.pack("<IHH", 1, PORT_OPEN, 1))[0],
    }
    arguments = [word for at, data in memory.items() for word in ("-device", f"loader,addr={at},data={data},data-len=8")]
    return domain_xml(name, arguments=arguments).replace("</devices>", f"{CLOSED_CHANNEL}</devices>")


def open_port(node, name: str) -> None:
    """Do what the guest's driver does when the agent opens its port, through the registers of legacy virtio."""
    answer = json.loads(node.hypervisor.virsh("qemu-monitor-command", name, '{"execute": "query-pci"}'))
    (serial,) = (each for each in answer["return"][0]["devices"] if each["qdev_id"] == "virtio-serial0")
    base = next(each["address"] for each in serial["regions"] if each["type"] == "io")
    for size, port, value in (
        ("w", 0xCF8, 1 << 31 | serial["slot"] << 11 | 4),  # select the device's PCI command register
        ("h", 0xCFC, 7),  # let the device read memory
        ("b", base + 18, 3),  # status: there is a driver
        ("w", base + 4, 2),  # features: several ports
        ("h", base + 14, CONTROL_QUEUE),  # select the queue
        ("w", base + 8, QUEUE >> 12),  # its page
        ("b", base + 18, 7),  # status: the driver is ready
        ("h", base + 16, CONTROL_QUEUE),  # notify
    ):
        node.hypervisor.virsh("qemu-monitor-command", "--hmp", name, f"o /{size} {port} {value}")


def start(node, name: str) -> None:
    """Take the place of a running VM's agent. libvirtd connects to it after its next start."""
    node.start(f"{UNIT}-{name}", [sys.executable, "-I", __file__, _socket_of(name)])


def hang(node, name: str) -> None:
    """Let the agent answer no more."""
    node.send(f"{UNIT}-{name}", signal.SIGSTOP)


def times_set(node, name: str) -> list[int]:
    """Return the times to which the guest's clock was set."""
    return [int(line) for line in node.output(f"{UNIT}-{name}").splitlines() if line.isdecimal()]


def _answer(request: dict) -> object:
    if request["execute"] == "guest-sync":
        return request["arguments"]["id"]
    if request["execute"] == "guest-set-time":
        print(request["arguments"]["time"], flush=True)
    if request["execute"] == "guest-network-get-interfaces":
        address = {"ip-address-type": "ipv4", "ip-address": ADDRESS, "prefix": 24}
        return [{"name": "eth0", "hardware-address": MAC, "ip-addresses": [address]}]
    return {}


def main(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(f"{path}.new")
        server.listen()
        os.rename(f"{path}.new", path)
        print("listening", flush=True)
        while True:
            with server.accept()[0] as client, client.makefile() as lines:
                for line in lines:
                    client.sendall(json.dumps({"return": _answer(json.loads(line))}).encode() + b"\n")


if __name__ == "__main__":
    main(sys.argv[1])
