/* The whole system of the lab's Xen guest. It counts on its disk like tests/lab/guest.py, twice a second. Before each write it
 * reads the sector back: if another instance has written there meanwhile, it raises `strangers`.
 * A different byte at the start of sector 2 makes it reboot. As /sbin/poweroff it turns the guest off. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/reboot.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct {
    char magic[8];
    uint32_t starts, count, strangers;
    char rest[492], reboot, more[511];
} __attribute__((aligned(4096))) disk;

int main(void) {
    if (getpid() != 1) reboot(RB_POWER_OFF);
    mount("dev", "/dev", "devtmpfs", 0, 0);
    syscall(SYS_finit_module, open("/xen-blkfront.ko", O_RDONLY), "", 0);
    int file;
    while ((file = open("/dev/xvda", O_RDWR | O_DIRECT)) < 0) usleep(100000);
    pread(file, &disk, 1024, 512);
    uint32_t starts = ++disk.starts;
    for (char asked = disk.reboot; disk.reboot == asked;) {
        uint32_t count = ++disk.count;
        pwrite(file, &disk, 512, 512);
        usleep(500000);
        pread(file, &disk, 1024, 512);
        disk.strangers += disk.starts != starts || disk.count != count;
    }
    reboot(RB_AUTOBOOT);
}
