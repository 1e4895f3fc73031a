/* Notes what a program has flushed, so that a test can take the rest away as a loss of power does. Preloaded.
 *
 * In the directory named by POWER_SWITCH, on the same file system:
 *     s-INODE   how long a file was when it was last flushed, 8 bytes
 *     d-INODE   a directory's entries when it was: one line "INODE NAME" each
 *     i-INODE   one more name of each of those files
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int notes = -1;

[[gnu::constructor]] static void open_notes() {
    const char *path = getenv("POWER_SWITCH");
    notes = path ? open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    if (notes < 0)
        abort();
}

static void note_size(ino_t inode, off_t size) {
    char name[40];
    int64_t size_bytes = size;
    snprintf(name, sizeof name, "s-%llu", (unsigned long long)inode);
    int file = openat(notes, name, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0 || pwrite(file, &size_bytes, 8, 0) != 8)
        abort();
    close(file);
}

/* Writes the list beside; what it names gets another name, so that it stays. */
static void list(int directory, const char *fresh) {
    int again = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int file = openat(notes, fresh, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    DIR *entries = again < 0 ? nullptr : fdopendir(again);
    if (file < 0 || entries == nullptr)
        abort();
    for (struct dirent *entry; (entry = readdir(entries)) != nullptr;) {
        struct stat facts;
        char name[40];
        if (fstatat(directory, entry->d_name, &facts, AT_SYMLINK_NOFOLLOW) != 0 || !S_ISREG(facts.st_mode))
            continue;
        snprintf(name, sizeof name, "i-%llu", (unsigned long long)facts.st_ino);
        if (linkat(directory, entry->d_name, notes, name, 0) != 0 && errno != EEXIST)
            continue; /* it went meanwhile */
        dprintf(file, "%llu %s\n", (unsigned long long)facts.st_ino, entry->d_name);
    }
    closedir(entries);
    close(file);
}

static int flush(int fd, long call) {
    struct stat facts;
    char fresh[60], name[40];
    if (fstat(fd, &facts) != 0)
        return -1;
    snprintf(name, sizeof name, "d-%llu", (unsigned long long)facts.st_ino);
    snprintf(fresh, sizeof fresh, "%s.%ld", name, syscall(SYS_gettid));
    if (S_ISDIR(facts.st_mode))
        list(fd, fresh);
    if (syscall(call, fd) != 0)
        return -1;
    if (S_ISREG(facts.st_mode))
        note_size(facts.st_ino, facts.st_size);
    else if (S_ISDIR(facts.st_mode) && renameat(notes, fresh, notes, name) != 0)
        abort();
    return 0;
}

int fsync(int fd) { return flush(fd, SYS_fsync); }

int fdatasync(int fd) { return flush(fd, SYS_fdatasync); }
