"""Guests with UEFI and a TPM. The Linux guest keeps a secret in a variable and in its TPM, and prints both at each boot."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from lab.kernel_guest import BUSYBOX, KERNEL, MODULES

FIRMWARE = "<os firmware='efi'><firmware><feature enabled='no' name='secure-boot'/></firmware>"
TPM = "<tpm><backend type='emulator' version='2.0'/></tpm>"
# The commands are TPM2_NV_DefineSpace, TPM2_NV_Write and TPM2_NV_Read for eight bytes, as the owner with an empty password.
INIT = r"""#!/bin/busybox sh
busybox mount -t proc proc /proc
/bin/busybox --install -s /bin
mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
insmod /efivarfs.ko; mount -t efivarfs efi /sys/firmware/efi/efivars
variable=/sys/firmware/efi/efivars/Secret-5e0f6c2c-8d52-4f0a-9d1e-2b7c6a1f4e30
owner=40000001 index=01500000 password=00000009400000090000000000
exec 3<>/dev/tpm0
bytes() { echo $1 | xxd -r -p >/bytes; dd if=/bytes 2>/dev/null; }
tpm() { bytes 8002$(printf %08x $((${#1} / 2 + 6)))$1 >&3; dd count=1 <&3 2>/dev/null | xxd -p -c 256; }
if [ ! -e $variable ]; then
    secret=$(head -c 8 /dev/urandom | xxd -p)
    bytes 07000000$secret >$variable
    tpm 0000012a$owner${password}0000000e${index}000b0002000200000008
    tpm 00000137$owner$index${password}0008${secret}0000
fi
echo "variable=$(xxd -p $variable | cut -c 9-) tpm=$(tpm 0000014e$owner$index${password}00080000 | cut -c 33-48)."
sleep 1d
"""


def with_uefi(xml: str) -> str:
    """Return a definition of the lab with UEFI and a TPM."""
    return xml.replace("<os>", FIRMWARE).replace("</devices>", f"{TPM}</devices>")


def allow_tpms(node) -> None:
    """Give a node a place for the authority that signs new TPMs."""
    authority = node.path("/var/lib/swtpm-localca")
    authority.unlink(missing_ok=True)
    authority.mkdir()
    authority.chmod(0o777)


def build(directory: Path) -> None:
    """Put the guest's `vmlinuz` and `initrd` into a directory."""
    shutil.copy(KERNEL, directory)
    with tempfile.TemporaryDirectory() as place:
        root = Path(place)
        for each in ("bin", "dev", "proc", "sys"):
            (root / each).mkdir()
        shutil.copy(shutil.which(BUSYBOX), root / "bin")
        shutil.copy(next(MODULES.rglob("efivarfs.ko")), root)
        (root / "init").write_text(INIT)
        (root / "init").chmod(0o755)
        packed = subprocess.run(["sh", "-c", f"find . | {BUSYBOX} cpio -o -H newc"], cwd=root, capture_output=True, check=True)
    (directory / "initrd").write_bytes(packed.stdout)
