/* Preloaded into QEMU: while the file that BRAKE names exists, large reads and writes pass at 64 KiB a second. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

#define PAGE 4096
#define PAGE_US 62500

static ssize_t delayed(ssize_t size) {
    int error = errno;
    for (ssize_t left = size; left >= PAGE && access(getenv("BRAKE"), F_OK) == 0; left -= PAGE)
        usleep(PAGE_US);
    errno = error;
    return size;
}

#define BRAKED(name, ...) { return delayed(((__typeof__(name) *)dlsym(RTLD_NEXT, #name))(__VA_ARGS__)); }

ssize_t write(int fd, const void *data, size_t size) BRAKED(write, fd, data, size)
ssize_t writev(int fd, const struct iovec *parts, int count) BRAKED(writev, fd, parts, count)
ssize_t pread64(int fd, void *data, size_t size, off64_t at) BRAKED(pread64, fd, data, size, at)
ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at) BRAKED(pwrite64, fd, data, size, at)
ssize_t preadv64(int fd, const struct iovec *parts, int count, off64_t at) BRAKED(preadv64, fd, parts, count, at)
ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t at) BRAKED(pwritev64, fd, parts, count, at)
