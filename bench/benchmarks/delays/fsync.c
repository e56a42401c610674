// A preloaded library that gives each fsync and fdatasync a minimum duration. The real call counts towards that duration, so the
// machine's own disk matters only if it is slower. Calls overlap freely.
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>

#include "state.h"

static struct state *state;

__attribute__((constructor)) static void begin(void) {
    state = map_state();
}

static int delayed(long call, int file) {
    struct timespec end = as_timespec(now_ns() + state->fsync_ns);
    int result = syscall(call, file);
    // clock_nanosleep leaves errno as the call has set it.
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    state->fsyncs++;
    return result;
}

int fsync(int file) {
    return delayed(SYS_fsync, file);
}

int fdatasync(int file) {
    return delayed(SYS_fdatasync, file);
}
