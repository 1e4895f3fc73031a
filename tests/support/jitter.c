/* Preloaded into a process: its threads stall at random where they write, flush, connect, send or wake up.
 *
 * A stall lasts from 1 to 224 ms, and a thread stalls for about a tenth of its time at most. So a thread that
 * rarely runs is often late. A load on the processor does not do that, because Linux prefers such threads.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>

enum { STALLED_ONE_IN = 10, CREDIT_US_MAX = 200000 };
enum { OFTEN = 3, SOMETIMES = 10, RARELY = 30 }; /* one of so many calls stalls */

#define FIND_REAL(name)                \
    static typeof(name) *real;     \
    if (!real) real = dlsym(RTLD_NEXT, #name)

static thread_local uint64_t state;
static thread_local int64_t credit_us, credited_us;

static uint64_t draw() {
    state = state * 6364136223846793005u + 1442695040888963407u;
    return state >> 33;
}

static void stall(unsigned one_in) {
    int saved_errno = errno;
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int64_t now_us = now.tv_sec * 1000000 + now.tv_nsec / 1000;
    state ^= now.tv_nsec; /* forked processes must not stall in step */
    credit_us += (now_us - credited_us) / STALLED_ONE_IN;
    credited_us = now_us;
    if (credit_us > CREDIT_US_MAX) credit_us = CREDIT_US_MAX;
    if (credit_us > 0 && draw() % one_in == 0) {
        int64_t stall_us = 1000 << draw() % 8;
        stall_us += draw() % stall_us * 3 / 4;
        credit_us -= stall_us;
        nanosleep(&(struct timespec){0, stall_us * 1000}, nullptr);
    }
    errno = saved_errno;
}

int fsync(int fd) {
    FIND_REAL(fsync);
    stall(OFTEN);
    return real(fd);
}

int fdatasync(int fd) {
    FIND_REAL(fdatasync);
    stall(OFTEN);
    return real(fd);
}

int rename(const char *from, const char *to) {
    FIND_REAL(rename);
    stall(OFTEN);
    return real(from, to);
}

int listen(int fd, int backlog) {
    FIND_REAL(listen);
    stall(OFTEN);
    return real(fd, backlog);
}

int connect(int fd, const struct sockaddr *address, socklen_t address_bytes) {
    FIND_REAL(connect);
    stall(SOMETIMES);
    return real(fd, address, address_bytes);
}

ssize_t send(int fd, const void *data, size_t size, int flags) {
    FIND_REAL(send);
    ssize_t sent = real(fd, data, size, flags);
    stall(RARELY);
    return sent;
}

ssize_t writev(int fd, const struct iovec *pieces, int count) {
    FIND_REAL(writev);
    stall(SOMETIMES);
    return real(fd, pieces, count);
}

int epoll_wait(int fd, struct epoll_event *events, int room, int timeout_ms) {
    FIND_REAL(epoll_wait);
    int count = real(fd, events, room, timeout_ms);
    if (count > 0) stall(RARELY);
    return count;
}

int poll(struct pollfd *fds, nfds_t fd_count, int timeout_ms) {
    FIND_REAL(poll);
    int count = real(fds, fd_count, timeout_ms);
    if (count > 0) stall(RARELY);
    return count;
}

int sem_wait(sem_t *semaphore) {
    FIND_REAL(sem_wait);
    int result = real(semaphore);
    stall(SOMETIMES);
    return result;
}

/* The thread wakes up late. It must not hold the lock meanwhile, or the stalls of a pool's threads would add up. */
int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *lock) {
    /* Before glibc 2.36, dlsym finds the oldest version of this function, whose condition has another layout. */
    static typeof(pthread_cond_wait) *real;
    if (!real) real = dlvsym(RTLD_NEXT, "pthread_cond_wait", "GLIBC_2.3.2");
    if (!real) real = dlsym(RTLD_NEXT, "pthread_cond_wait");
    int result = real(condition, lock);
    pthread_mutex_unlock(lock);
    stall(SOMETIMES);
    pthread_mutex_lock(lock);
    return result;
}
