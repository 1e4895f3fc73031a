/* Preloaded into a server: records its thread's processor time from each poll of its clients to the next.

   The clients' epoll set is the one that watches the listener on STRETCHES_PORT. The histogram is a shared mapping of the
   file STRETCHES_FILE, so that stretches.py can read it while the server runs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum {
    STEP_NS = 10000, /* as in stretches.py */
    STEPS = 1000,    /* the last one has all longer stretches */
};

typedef struct {
    uint64_t count, total_ns;
} Step;

static Step *histogram;
static int clients_fd = -1;
static uint64_t polled_ns;

static uint64_t thread_ns() {
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

static bool is_clients_listener(int fd) {
    struct sockaddr_in address = {};
    socklen_t address_len = sizeof address, flag_len = sizeof(int);
    int listens = 0;
    if (getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listens, &flag_len) || !listens) return false;
    if (getsockname(fd, (struct sockaddr *)&address, &address_len) || address.sin_family != AF_INET) return false;
    return ntohs(address.sin_port) == atoi(getenv("STRETCHES_PORT"));
}

static Step *map_histogram() {
    const char *path = getenv("STRETCHES_FILE");
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    void *mapped = MAP_FAILED;
    if (file >= 0 && !ftruncate(file, STEPS * sizeof(Step)))
        mapped = mmap(nullptr, STEPS * sizeof(Step), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        perror(path);
        _exit(1);
    }
    close(file);
    return mapped;
}

int epoll_ctl(int epoll_fd, int operation, int fd, struct epoll_event *event) {
    static typeof(epoll_ctl) *real;
    if (!real) real = dlsym(RTLD_NEXT, "epoll_ctl");
    if (!histogram && operation == EPOLL_CTL_ADD && is_clients_listener(fd)) {
        histogram = map_histogram();
        clients_fd = epoll_fd;
    }
    return real(epoll_fd, operation, fd, event);
}

int epoll_wait(int epoll_fd, struct epoll_event *events, int room, int timeout_ms) {
    static typeof(epoll_wait) *real;
    if (!real) real = dlsym(RTLD_NEXT, "epoll_wait");
    if (epoll_fd != clients_fd) return real(epoll_fd, events, room, timeout_ms);

    if (polled_ns) {
        uint64_t took_ns = thread_ns() - polled_ns;
        Step *step = &histogram[took_ns / STEP_NS < STEPS ? took_ns / STEP_NS : STEPS - 1];
        step->count++;
        step->total_ns += took_ns;
    }

    int count = real(epoll_fd, events, room, timeout_ms), error = errno;
    polled_ns = thread_ns();
    errno = error;
    return count;
}
