/* Preloaded into a server, this measures its longest stretch: the processor time between two polls of its
 * clients. Unlike a client's wait, that leaves out the other processes of the machine.
 *
 * The result is in the file $STRETCHES/<pid>, as 8 bytes of nanoseconds. The reader sets it back to 0. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { CALLERS_MAX = 16 };

static volatile int64_t *longest_ns;
static thread_local int64_t polled_ns;

static int64_t thread_ns() {
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

/* Trio polls too, but serves no client. The answers are kept, because dladdr is slow. */
static int serves_clients(void *caller) {
    static thread_local struct { void *caller; int serves; } known[CALLERS_MAX];
    int at = 0;
    while (at < CALLERS_MAX - 1 && known[at].caller && known[at].caller != caller) at++;
    if (known[at].caller != caller) {
        Dl_info place;
        known[at].caller = caller;
        known[at].serves = dladdr(caller, &place)
            && (strstr(place.dli_fname, "/engine/") || strstr(place.dli_fname, "redis-server"));
    }
    return known[at].serves;
}

static void open_result() {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("STRETCHES"), getpid());
    int file = open(path, O_RDWR | O_CREAT, 0600);
    if (file < 0 || ftruncate(file, sizeof *longest_ns)) abort();
    longest_ns = mmap(nullptr, sizeof *longest_ns, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
}

int epoll_wait(int poller, struct epoll_event *events, int room, int timeout_ms) {
    if (room == 1 || !serves_clients(__builtin_return_address(0)))  /* 1: the poll of new connections */
        return epoll_pwait(poller, events, room, timeout_ms, nullptr);

    if (!longest_ns) open_result();
    int64_t stretch_ns = thread_ns() - polled_ns;
    if (polled_ns && stretch_ns > *longest_ns) *longest_ns = stretch_ns;

    int count = epoll_pwait(poller, events, room, timeout_ms, nullptr);
    polled_ns = thread_ns();
    return count;
}
