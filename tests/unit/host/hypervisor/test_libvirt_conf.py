"""qemu.conf is read as libvirt's own parser reads it, which these tests ask."""

import ctypes
import ctypes.util

import pytest

from corolistener.host.hypervisor import libvirt_conf

TEXTS = [
    "",
    'n = 0\ns = "a"\n',
    'n = 1\nn = 0\ns = "a"\ns = "b"',
    's = ""\ns = "b"\n',
    "\n\tn=01;s='a \"b\" # c; n = 2' ; \n",
    "n = +0 # s = 'a'; s = 'b'\n",
    "# a; n = 1\n#n = 2\nN = 3\nan = 4\nn_ = 5\n",
    "# Größe\r\nn = 0\r\ns = 'ä'\r\n",
    "# a\rn = 0\rs = 'a\\'\r",
    "# a\fn = 0\n",
    'a = """\nn = 0\n"""\ns = """b "c" d"""\n',
    "a = [\n  \"]\", 'n = 1',\n  [2, -3],\n]\nb = []; n = 0\n",
    'n = "0"\nn = 0\ns = 1\n',
    "n = [0]\nn = 0\n",
    "n = 0x1\n",
    "n =\n0\n",
    "n = 0\ns = a\n",
    'n = 0\ns = "a\n',
    "\ufeffn = 0\n",
]


def as_libvirt(path, name=b"s"):
    """Return the number `n` or 9, and the string `name` or ''."""
    library = ctypes.CDLL(ctypes.util.find_library("virt") or pytest.skip("needs libvirt"))
    library.virInitialize()
    library.virConfReadFile.restype = ctypes.c_void_p
    conf = ctypes.c_void_p(library.virConfReadFile(bytes(path), 0))
    number = ctypes.c_int(9)
    string = ctypes.c_char_p()
    library.virConfGetValueInt(conf, b"n", ctypes.byref(number))
    library.virConfGetValueString(conf, name, ctypes.byref(string))
    library.virConfFree(conf)
    return number.value, (string.value or b"").decode()


@pytest.mark.parametrize("text", TEXTS)
def test_a_file_means_what_it_means_to_libvirt(tmp_path, text):
    path = tmp_path / "qemu.conf"
    path.write_bytes(text.encode())
    assert (libvirt_conf.read_number(path, "n", 9), libvirt_conf.read_string(path, "s")) == as_libvirt(path)


def test_without_a_file_libvirt_changes_owners(tmp_path):
    assert libvirt_conf.has_dynamic_ownership(str(tmp_path / "qemu.conf"))
