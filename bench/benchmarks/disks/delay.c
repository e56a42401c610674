// A preloaded library that delays each read of a file under $SLOW_DISK_DATA, as on a disk without a page cache. Reads overlap freely.
// The file $SLOW_DISK_STATE has the delay and the counters. Invariant: the bytes of other reads are counted too, so that
// delay.py can tell from the kernel's count whether reads have gone around this library.
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// Other libraries may read before `begin` has run.
static struct {
    _Atomic uint64_t delay_us, delayed_reads, delayed_bytes, other_bytes;
} early, *state = &early;
static const char *data;

// A read with RWF_NOWAIT finds nothing cached. The kernel has to say so, because rustix makes this call without the C library.
static void refuse_reads_without_waiting(void) {
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_preadv2, 0, 3),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, RWF_NOWAIT, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EAGAIN),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1L, 0L, 0L, 0L) || prctl(PR_SET_SECCOMP, (long)SECCOMP_MODE_FILTER, &filter))
        err(1, "cannot refuse reads with RWF_NOWAIT");
}

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("SLOW_DISK_STATE");
    data = getenv("SLOW_DISK_DATA");
    if (!path || !data) errx(1, "SLOW_DISK_STATE and SLOW_DISK_DATA must be set");
    int file = open(path, O_RDWR);
    void *shared = mmap(NULL, sizeof *state, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) err(1, "cannot map %s", path);
    close(file);
    state = shared;
    refuse_reads_without_waiting();
}

static int is_data(int file) {
    char link[32], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = strlen(data);
    return readlink(link, path, sizeof path) > length && !memcmp(path, data, length) && path[length] == '/';
}

static ssize_t delayed(int file, ssize_t bytes) {
    if (bytes <= 0) return bytes;
    uint64_t delay_us = state->delay_us;
    if (!delay_us || !is_data(file)) {
        state->other_bytes += bytes;
        return bytes;
    }
    state->delayed_reads++;
    state->delayed_bytes += bytes;
    struct timespec left = {delay_us / 1000000, delay_us % 1000000 * 1000};
    while (clock_nanosleep(CLOCK_MONOTONIC, 0, &left, &left) == EINTR) {}
    return bytes;
}

#define DELAY(name, parameters, ...)                   \
    ssize_t name parameters {                          \
        static ssize_t(*_Atomic next) parameters;      \
        if (!next) next = dlsym(RTLD_NEXT, #name);     \
        return delayed(file, next(file, __VA_ARGS__)); \
    }

DELAY(read, (int file, void *into, size_t bytes), into, bytes)
DELAY(pread, (int file, void *into, size_t bytes, off_t at), into, bytes, at)
DELAY(pread64, (int file, void *into, size_t bytes, off64_t at), into, bytes, at)
DELAY(readv, (int file, const struct iovec *parts, int count), parts, count)
DELAY(preadv, (int file, const struct iovec *parts, int count, off_t at), parts, count, at)
DELAY(preadv64, (int file, const struct iovec *parts, int count, off64_t at), parts, count, at)
DELAY(preadv2, (int file, const struct iovec *parts, int count, off_t at, int flags), parts, count, at, flags)
DELAY(preadv64v2, (int file, const struct iovec *parts, int count, off64_t at, int flags), parts, count, at, flags)
