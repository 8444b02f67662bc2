/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that imitates a file system without hard links and without the flags of
 * renameat2(), such as exFAT through FUSE or the shared folder of a virtual machine. */
#include <errno.h>

int link(const char *from, const char *to)
{
    errno = EPERM;
    return -1;
}

int linkat(int from_dir, const char *from, int to_dir, const char *to, int flags)
{
    errno = EPERM;
    return -1;
}

int renameat2(int from_dir, const char *from, int to_dir, const char *to, unsigned flags)
{
    errno = EINVAL;
    return -1;
}
