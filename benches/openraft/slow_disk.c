/* Makes each fdatasync of a program take 2 ms longer, as on a cloud volume. ../README.md says how to load this. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    usleep(2000);
    return syscall(SYS_fdatasync, fd);
}
