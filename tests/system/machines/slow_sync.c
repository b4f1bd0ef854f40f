// A library for LD_PRELOAD that delays fsync and fdatasync.
//
// The file that SYNC_DELAY_FILE names holds a number of milliseconds and a directory. A sync of that directory, or of
// anything below it, waits for that time, or until the file is removed.

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 50 };

static int is_below(int descriptor, const char *directory) {
    char link[64];
    char path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    return readlink(link, path, sizeof path - 1) > 0 && strncmp(path, directory, strlen(directory)) == 0;
}

static void wait_for_disk(int descriptor) {
    const char *name = getenv("SYNC_DELAY_FILE");
    FILE *file = name ? fopen(name, "re") : NULL;
    if (!file) {
        return;
    }
    long delay_ms = 0;
    char directory[1024];
    int fields = fscanf(file, "%ld %1023[^\n]", &delay_ms, directory);
    fclose(file);
    if (fields != 2 || !is_below(descriptor, directory)) {
        return;
    }
    for (long waited_ms = 0; waited_ms < delay_ms && access(name, F_OK) == 0; waited_ms += STEP_MS) {
        usleep(STEP_MS * 1000);
    }
}

int fsync(int descriptor) {
    wait_for_disk(descriptor);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    wait_for_disk(descriptor);
    return syscall(SYS_fdatasync, descriptor);
}
