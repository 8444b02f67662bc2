/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that shifts the wall clock of one process. The file named by
 * CLOCK_OFFSET_FILE holds the offset in seconds (8 bytes), which may change while the
 * process runs. Other clocks are not affected. A Linux time namespace cannot do this,
 * because it shifts only the other clocks. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>

static const volatile int64_t *offset_seconds;
static int (*real_clock_gettime)(clockid_t id, struct timespec *t);

__attribute__((constructor)) static void map_offset_file(void)
{
    const char *path = getenv("CLOCK_OFFSET_FILE");
    const int fd = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    void *at;

    real_clock_gettime = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    if (fd < 0) return;
    at = mmap(NULL, sizeof *offset_seconds, PROT_READ, MAP_SHARED, fd, 0);
    if (at != MAP_FAILED) offset_seconds = at;
}

int clock_gettime(clockid_t id, struct timespec *t)
{
    const int failed = real_clock_gettime(id, t);

    if (failed == 0 && offset_seconds != NULL &&
        (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE))
        t->tv_sec += *offset_seconds;
    return failed;
}

int gettimeofday(struct timeval *restrict t, void *restrict zone)
{
    struct timespec now;

    (void)zone;
    if (clock_gettime(CLOCK_REALTIME, &now) != 0) return -1;
    t->tv_sec = now.tv_sec;
    t->tv_usec = now.tv_nsec / 1000;
    return 0;
}
