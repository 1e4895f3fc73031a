/* Lets a Python program under callgrind say what to count. Until `begin`, it runs several times faster. */
#include <valgrind/callgrind.h>

void begin() {
    CALLGRIND_START_INSTRUMENTATION;
    CALLGRIND_ZERO_STATS;
}

/* Writes the counts since `begin` to the next numbered file. */
void end() { CALLGRIND_DUMP_STATS; }
