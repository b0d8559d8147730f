/* Preloaded into QEMU, this slows its guest's clocks by the factor SLOWER. To the guest, the processor is that much faster. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <signal.h>
#include <time.h>

#define NS 1000000000LL

static long long in_ns(const struct timespec *time) { return time->tv_sec * NS + time->tv_nsec; }

static struct timespec from_ns(long long ns) { return (struct timespec){ns / NS, ns % NS}; }

int clock_gettime(clockid_t clock, struct timespec *time) {
    static typeof(clock_gettime) *real;
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (clock == CLOCK_MONOTONIC) *time = from_ns(in_ns(time) / SLOWER);
    return result;
}

/* QEMU waits here for its next timer. */
int ppoll(struct pollfd *files, nfds_t count, const struct timespec *timeout, const sigset_t *mask) {
    static typeof(ppoll) *real;
    if (!real) real = dlsym(RTLD_NEXT, "ppoll");
    struct timespec longer = from_ns(timeout ? in_ns(timeout) * SLOWER : 0);
    return real(files, count, timeout ? &longer : NULL, mask);
}
