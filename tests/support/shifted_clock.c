/* Preloaded, it shifts a program's time of day by the seconds in the file SHIFTED_CLOCK (8 bytes, little-endian, signed). */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile const int64_t *shift_s;

[[gnu::constructor]] static void open_clock() {
    int file = open(getenv("SHIFTED_CLOCK"), O_RDONLY | O_CLOEXEC);
    void *place = mmap(nullptr, sizeof *shift_s, PROT_READ, MAP_SHARED, file, 0);
    if (place == MAP_FAILED)
        abort();
    shift_s = place;
}

int clock_gettime(clockid_t clock, struct timespec *into) {
    int result = syscall(SYS_clock_gettime, clock, into);
    if (result == 0 && clock == CLOCK_REALTIME && shift_s != nullptr)
        into->tv_sec += *shift_s;
    return result;
}
