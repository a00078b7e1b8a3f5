// Preloaded into a node: its syncs wait while the file $STALL_SYNC exists, and its reads while $STALL_READ does.
// While $SLOW_SYNC exists, a sync takes 130 ms.
#define _GNU_SOURCE
#include <linux/magic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

static void stall(const char *variable) {
    const char *file = getenv(variable);
    while (file && access(file, F_OK) == 0) usleep(5000);
}

int fdatasync(int file) {
    stall("STALL_SYNC");
    if (getenv("SLOW_SYNC") && access(getenv("SLOW_SYNC"), F_OK) == 0) usleep(130000);
    return syscall(SYS_fdatasync, file);
}

ssize_t pread64(int file, void *to, size_t count, off64_t offset) {
    // A node reads the size of its memory from /proc, which no stalled disk would delay.
    struct statfs place;
    if (fstatfs(file, &place) != 0 || place.f_type != PROC_SUPER_MAGIC) stall("STALL_READ");
    return syscall(SYS_pread64, file, to, count, offset);
}
