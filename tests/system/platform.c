/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that makes a server run as it would on another system.
 *
 *    PLATFORM_READ_ERRNO=N    Reads of records in the write-ahead log fail with errno N.
 *    PLATFORM_BOOT_ID=HEX     The kernel has this boot id, as after a restart of the machine.
 *    PLATFORM_OLD_URING=1     io_uring rejects SEND and RECV, as Linux 5.1 to 5.5 do.
 *    PLATFORM_FILTER=CALL:HOW A seccomp filter refuses io_uring_CALL ("setup" or
 *                             "enter"). HOW is "errno" or "kill". "none:errno" installs
 *                             a filter that allows every call. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <liburing.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t pread(int fd, void *into, size_t len, off_t offset)
{
    const char *error = getenv("PLATFORM_READ_ERRNO");
    char link[32], path[4096] = "";

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (error != NULL && offset > 0 && readlink(link, path, sizeof path - 1) > 0 &&
        strstr(path, "/wal-") != NULL) {
        errno = atoi(error);
        return -1;
    }
    return REAL(pread)(fd, into, len, offset);
}

ssize_t pread64(int fd, void *into, size_t len, off64_t offset)
{
    return pread(fd, into, len, offset);
}

FILE *fopen64(const char *path, const char *mode)
{
    char *boot_id = getenv("PLATFORM_BOOT_ID");

    if (boot_id != NULL && strcmp(path, "/proc/sys/kernel/random/boot_id") == 0)
        return fmemopen(boot_id, strlen(boot_id), "r");
    return REAL(fopen64)(path, mode);
}

FILE *fopen(const char *path, const char *mode)
{
    return fopen64(path, mode);
}

/* Gives the queued operations an opcode that no kernel knows. */
static void invalidate_operations(struct io_uring *ring)
{
    if (getenv("PLATFORM_OLD_URING") == NULL) return;
    for (unsigned i = ring->sq.sqe_head; i != ring->sq.sqe_tail; i++)
        ring->sq.sqes[i & ring->sq.ring_mask].opcode = UINT8_MAX;
}

int io_uring_submit(struct io_uring *ring)
{
    invalidate_operations(ring);
    return REAL(io_uring_submit)(ring);
}

int io_uring_submit_and_wait(struct io_uring *ring, unsigned count)
{
    invalidate_operations(ring);
    return REAL(io_uring_submit_and_wait)(ring, count);
}

__attribute__((constructor)) static void install_filter(void)
{
    const char *spec = getenv("PLATFORM_FILTER");
    if (spec == NULL) return;

    const unsigned call = strstr(spec, "setup") != NULL   ? SYS_io_uring_setup
                          : strstr(spec, "enter") != NULL ? SYS_io_uring_enter
                                                          : ~0U;
    const unsigned action = strstr(spec, "kill") != NULL ? SECCOMP_RET_KILL_PROCESS
                                                         : SECCOMP_RET_ERRNO | EPERM;
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, action),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    const struct sock_fprog program = {sizeof steps / sizeof steps[0], steps};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
        prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) != 0)
        abort();
}
