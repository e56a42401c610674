// The delays and the counter that proxy.c and fsync.c share with injection.py, in the file $DELAYS_STATE.
#include <err.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000

struct state {
    _Atomic uint64_t one_way_ns, fsync_ns, fsyncs;
};

static struct state *map_state(void) {
    const char *path = getenv("DELAYS_STATE");
    if (!path) errx(1, "DELAYS_STATE must be set");
    int file = open(path, O_RDWR);
    struct state *state = mmap(NULL, sizeof *state, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (state == MAP_FAILED) err(1, "cannot map %s", path);
    close(file);
    return state;
}

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * NS_PER_S + now.tv_nsec;
}

static struct timespec as_timespec(uint64_t ns) {
    return (struct timespec){ns / NS_PER_S, ns % NS_PER_S};
}
