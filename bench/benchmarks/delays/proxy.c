// A TCP proxy on loopback that delays the bytes of both directions. Each argument is PUBLIC-PORT:SERVER-PORT.
//
// All links have the same delay, so one queue in the order of arrival and one timer serve them all. Bandwidth is unlimited, and the
// TCP handshake is not delayed. Invariant: bytes are never early or reordered, and are dropped only if their receiver has gone.
#define _GNU_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/queue.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/timerfd.h>

#include "state.h"

enum { SOCKETS_MAX = 1 << 16, EVENTS_MAX = 64, READ_BYTES = 1 << 18 };

// A chunk without bytes is the end of its stream.
struct chunk {
    STAILQ_ENTRY(chunk) link;
    uint64_t due_ns;
    int sink;
    size_t length, sent;
    char bytes[];
};
STAILQ_HEAD(queue, chunk);

// By descriptor. The two sockets of a connection are closed together, when both streams have ended, so no chunk outlives its sink.
static struct {
    enum { UNUSED, LISTENER, CONNECTED } kind;
    int server_port, partner;
    bool has_read_end, has_sent_end;
    // Chunks that are due, and wait for room in the socket.
    struct queue due;
} sockets[SOCKETS_MAX];

static struct queue in_flight = STAILQ_HEAD_INITIALIZER(in_flight);
static struct state *state;
static int poller;
static const int on = 1;

static int checked(int result, const char *call) {
    if (result < 0) err(1, "%s", call);
    return result;
}

static void watch(int file, uint32_t events) {
    if (file >= SOCKETS_MAX) errx(1, "too many connections");
    checked(epoll_ctl(poller, EPOLL_CTL_ADD, file, &(struct epoll_event){events, {.fd = file}}), "epoll_ctl");
}

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void listen_for(const char *route) {
    int public_port, server_port;
    if (sscanf(route, "%d:%d", &public_port, &server_port) != 2) errx(1, "%s is not PUBLIC-PORT:SERVER-PORT", route);
    int listener = checked(socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), "socket");
    struct sockaddr_in address = loopback(public_port);
    checked(setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), "setsockopt");
    checked(bind(listener, (struct sockaddr *)&address, sizeof address), "bind");
    checked(listen(listener, SOMAXCONN), "listen");
    watch(listener, EPOLLIN);
    sockets[listener].kind = LISTENER;
    sockets[listener].server_port = server_port;
}

static void add_connected(int file, int partner) {
    checked(setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on), "setsockopt");
    watch(file, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET);
    sockets[file].kind = CONNECTED;
    sockets[file].partner = partner;
    sockets[file].has_read_end = sockets[file].has_sent_end = false;
    STAILQ_INIT(&sockets[file].due);
}

static void accept_from(int listener) {
    int caller = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
    if (caller < 0 && (errno == EAGAIN || errno == ECONNABORTED)) return;
    checked(caller, "accept");
    int server = checked(socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), "socket");
    struct sockaddr_in address = loopback(sockets[listener].server_port);
    // A refusal arrives as an error of the first read.
    if (connect(server, (struct sockaddr *)&address, sizeof address) < 0 && errno != EINPROGRESS) err(1, "connect");
    add_connected(caller, server);
    add_connected(server, caller);
}

static void receive(int source, bool is_ending) {
    static char buffer[READ_BYTES];
    while (!sockets[source].has_read_end) {
        ssize_t length = read(source, buffer, sizeof buffer);
        if (length < 0 && errno == EAGAIN) return;
        if (length < 0) length = 0;
        struct chunk *chunk = malloc(sizeof *chunk + length);
        if (!chunk) err(1, "malloc");
        *chunk = (struct chunk){.due_ns = now_ns() + state->one_way_ns, .sink = sockets[source].partner, .length = length};
        memcpy(chunk->bytes, buffer, length);
        STAILQ_INSERT_TAIL(&in_flight, chunk, link);
        sockets[source].has_read_end = length == 0;
        // A short read has emptied the socket, but the end of the stream gets no second event.
        if (length < READ_BYTES && !is_ending) return;
    }
}

static void end_stream(int sink) {
    int partner = sockets[sink].partner;
    shutdown(sink, SHUT_WR);
    sockets[sink].has_sent_end = true;
    if (!sockets[partner].has_sent_end) return;
    sockets[sink].kind = sockets[partner].kind = UNUSED;
    close(sink);
    close(partner);
}

static void send_due(int sink) {
    for (struct chunk *chunk; (chunk = STAILQ_FIRST(&sockets[sink].due)); free(chunk)) {
        while (chunk->sent < chunk->length) {
            ssize_t sent = send(sink, chunk->bytes + chunk->sent, chunk->length - chunk->sent, MSG_NOSIGNAL);
            if (sent < 0 && errno == EAGAIN) return;
            if (sent < 0) break;
            chunk->sent += sent;
        }
        STAILQ_REMOVE_HEAD(&sockets[sink].due, link);
        if (chunk->length == 0) end_stream(sink);
    }
}

// Returns when the next chunk is due, or 0.
static uint64_t deliver(void) {
    for (struct chunk *chunk; (chunk = STAILQ_FIRST(&in_flight));) {
        if (chunk->due_ns > now_ns()) return chunk->due_ns;
        STAILQ_REMOVE_HEAD(&in_flight, link);
        STAILQ_INSERT_TAIL(&sockets[chunk->sink].due, chunk, link);
        send_due(chunk->sink);
    }
    return 0;
}

static void handle(struct epoll_event event) {
    int file = event.data.fd;
    if (sockets[file].kind == LISTENER) accept_from(file);
    if (sockets[file].kind != CONNECTED) return;
    bool is_ending = event.events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR);
    if (is_ending || event.events & EPOLLIN) receive(file, is_ending);
    send_due(file);
}

static void raise_limits(void) {
    struct rlimit files;
    checked(getrlimit(RLIMIT_NOFILE, &files), "getrlimit");
    files.rlim_cur = files.rlim_max;
    checked(setrlimit(RLIMIT_NOFILE, &files), "setrlimit");
    // A network does not wait for a core. Without the privilege, busy servers lengthen the delays.
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
}

int main(int count, char **arguments) {
    state = map_state();
    raise_limits();
    poller = checked(epoll_create1(0), "epoll_create1");
    int timer = checked(timerfd_create(CLOCK_MONOTONIC, 0), "timerfd_create");
    watch(timer, EPOLLIN | EPOLLET);
    for (int n = 1; n < count; n++) listen_for(arguments[n]);
    for (uint64_t armed_ns = 0;;) {
        struct epoll_event events[EVENTS_MAX];
        int ready = epoll_wait(poller, events, EVENTS_MAX, -1);
        if (ready < 0 && errno != EINTR) err(1, "epoll_wait");
        for (int n = 0; n < ready; n++) handle(events[n]);
        uint64_t due_ns = deliver();
        if (due_ns && due_ns != armed_ns) {
            checked(timerfd_settime(timer, TFD_TIMER_ABSTIME, &(struct itimerspec){.it_value = as_timespec(due_ns)}, NULL), "timerfd_settime");
            armed_ns = due_ns;
        }
    }
}
