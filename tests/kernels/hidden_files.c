/* Preloaded, it hides the paths that match a pattern of $HIDDEN_FILES, which spaces separate.
 * A seccomp filter cannot read a path, and a mount needs root. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>

static int is_hidden(const char *path) {
    const char *patterns = getenv("HIDDEN_FILES");
    char *rest = patterns ? strdupa(patterns) : nullptr;
    while (rest) {
        if (fnmatch(strsep(&rest, " "), path, 0) == 0) {
            errno = ENOENT;
            return 1;
        }
    }
    return 0;
}

#define REAL(function) ((typeof(&function)) dlsym(RTLD_NEXT, #function))

int open(const char *path, int flags, int mode) { return is_hidden(path) ? -1 : REAL(open)(path, flags, mode); }

int open64(const char *path, int flags, int mode) { return is_hidden(path) ? -1 : REAL(open64)(path, flags, mode); }

void *opendir(const char *path) { return is_hidden(path) ? nullptr : REAL(opendir)(path); }
