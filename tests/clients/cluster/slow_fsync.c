/* Preload this to delay the fsyncs of files below $SLOW_FSYNC_DIRECTORY while $SLOW_FSYNC_SWITCH exists. */
#define _GNU_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    char link[32], path[PATH_MAX] = {0};
    const char *directory = getenv("SLOW_FSYNC_DIRECTORY");
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (access(getenv("SLOW_FSYNC_SWITCH"), F_OK) == 0 && readlink(link, path, sizeof path - 1) > 0 &&
        strncmp(path, directory, strlen(directory)) == 0) {
        usleep(1200 * 1000);
    }
    return syscall(SYS_fdatasync, file);
}
