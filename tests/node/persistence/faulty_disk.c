/* Preloaded into a process: files below FAULTY_DIRECTORY fail as the link FAULTY_CONTROL says. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static int has_fault(int fd, const char *fault) {
    const char *directory = getenv("FAULTY_DIRECTORY");
    char name[64], found[4096] = {0}, wanted[64] = {0};
    if (fd <= 2 || readlink(getenv("FAULTY_CONTROL"), wanted, sizeof wanted - 1) < 0 || strcmp(wanted, fault))
        return 0;
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    return readlink(name, found, sizeof found - 1) > 0 && !strncmp(found, directory, strlen(directory));
}

static int is_named(int fd, const char *part) {
    char name[64], found[4096] = {0};
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    return readlink(name, found, sizeof found - 1) > 0 && strstr(found, part);
}

ssize_t writev(int fd, const struct iovec *pieces, int count) {
    static thread_local int was_short;
    int fails = has_fault(fd, "eio");
    while (has_fault(fd, "hang")) usleep(1000);
    if (count == 0 || !(fails || has_fault(fd, "short")))
        return syscall(SYS_writev, fd, pieces, count);
    if (fails && was_short) { /* every other write fails, behind a part that succeeded */
        was_short = 0;
        errno = EIO;
        return -1;
    }
    if (fails && pieces->iov_len < 2) {
        errno = EIO;
        return -1;
    }
    was_short = fails;
    if (pieces->iov_len == 0)
        return writev(fd, pieces + 1, count - 1);
    return syscall(SYS_write, fd, pieces->iov_base, (pieces->iov_len + 1) / 2);
}

ssize_t write(int fd, const void *data, size_t size) {
    struct iovec piece = {(void *)data, size};
    return writev(fd, &piece, 1);
}

/* Waits while the fault lasts. The link FAULTY_CONTROL.held tells the test so. */
static void hold(int fd, const char *fault, const char *part) {
    char held[4096];
    snprintf(held, sizeof held, "%s.held", getenv("FAULTY_CONTROL"));
    while (has_fault(fd, fault) && is_named(fd, part)) {
        symlink(fault, held);
        usleep(1000);
    }
}

int fsync(int fd) {
    hold(fd, "slow-base", ".base.");
    if (!has_fault(fd, "fsync"))
        return syscall(SYS_fsync, fd);
    errno = EIO;
    return -1;
}

int fdatasync(int fd) {
    hold(fd, "slow-log", ".incr.aof");
    return fsync(fd);
}
