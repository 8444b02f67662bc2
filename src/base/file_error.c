/* SPDX-License-Identifier: Apache-2.0 */
#include "base/file_error.h"

#include <errno.h>
#include <stddef.h>

#define LOOK "look into the kernel's log (dmesg), mend the disk and start again"

struct row {
    int error;
    bool passes;
    const char *text, *remedy;
};

/* clang-format off */
static const struct row rows[] = {
    {ENOSPC, true, "no space is left on the disk", "free space there"},
    {EDQUOT, true, "the disk quota is used up", "raise it, or free space there"},
    {EFBIG, true, "a file would be larger than this process may write",
     "raise its limit of file sizes (ulimit -f)"},
    {EOVERFLOW, true, "the store has reached the size that is mapped of it",
     "start this server again: it then maps as much as its disk can hold"},
    {EMFILE, true, "this process has as many files open as it may",
     "raise its limit of open files (ulimit -n)"},
    {ENFILE, true, "this machine has as many files open as it may",
     "raise its limit of open files (sysctl fs.file-max)"},
    {ENOMEM, true, "the system has no memory left for it", "free memory on this machine"},
    {ENOBUFS, true, "the system has no memory left for it", "free memory on this machine"},
    {EAGAIN, true, "the system is too busy for it", "wait"},
    {EINTR, true, "a signal interrupted it", "wait"},

    {EIO, false, "the disk could not do it (input/output error)", LOOK},
    {EROFS, false, "the file system can only be read",
     "look into the kernel's log (dmesg) for why, mount it for writing and start again"},
    {ENXIO, false, "the disk is gone", LOOK},
    {ENODEV, false, "the disk is gone", LOOK},
    {EREMOTEIO, false, "the disk could not do it (remote input/output error)", LOOK},
    {ETIMEDOUT, false, "the disk did not answer in time", LOOK},
    {EUCLEAN, false, "the file system is damaged", "repair it (fsck) and start again"},
    {EBADMSG, false, "the file system found a wrong checksum", "repair it (fsck) and start again"},
    {ESTALE, false, "the file server does not know the file any more",
     "mount its directory again and start again"},
    {ENOTRECOVERABLE, false, "the store could not write its root page, perhaps for want of room",
     "free space there and start again"},
    {EMSGSIZE, false, "a defect of LMDB prevents it from splitting a large page; no data is lost",
     "free disk space for twice the size of the store and start again, so that its pages are converted"},
    {EILSEQ, false, "the store is damaged",
     "restore the data directory, or begin with an empty one and let the replicas fill it"},
    {EACCES, false, "this process may not write there", "give its user the right to, and start again"},
    {EPERM, false, "this process may not write there", "give its user the right to, and start again"},
    {ENOENT, false, "the file or its directory is gone",
     "bring it back if it was moved, and start again"},
    {ENOTDIR, false, "a part of its path is no directory", "put that right and start again"},
    {EISDIR, false, "a directory is in its place", "put that right and start again"},
    {EEXIST, false, "a file of that name is there already", "put that right and start again"},
    {ELOOP, false, "its path goes round in links", "put that right and start again"},
    {ENAMETOOLONG, false, "its path is too long", "choose a shorter one"},
    {EINVAL, false, "the file system does not take it", "use another file system"},
    {EOPNOTSUPP, false, "the file system can't do it", "use another file system"},
    {EBADF, false, "its descriptor is not open", "start again, and report this"},
};
/* clang-format on */

static const struct row *row_of(int error)
{
    static const struct row unknown = {0, false, "an error that it has no name for",
                                       LOOK};

    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++)
        if (rows[i].error == error) return &rows[i];
    return &unknown;
}

const char *file_error_text(int error)
{
    return row_of(error)->text;
}

const char *file_error_remedy(int error)
{
    return row_of(error)->remedy;
}

bool file_error_is_transient(int error)
{
    return row_of(error)->passes;
}
