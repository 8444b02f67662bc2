/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that makes fdatasync() block while the file named by
 * SLOW_DISK_FILE exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd)
{
    const char *path = getenv("SLOW_DISK_FILE");

    while (path != NULL && access(path, F_OK) == 0)
        usleep(10000);
    return (int)syscall(SYS_fdatasync, fd);
}
