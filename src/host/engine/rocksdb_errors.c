/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the errors of RocksDB, whose C API reports them only as text.
 *
 * The text is a status name, a context and, for a system call, the path and strerror():
 *
 *      IO error: While pread offset 0 len 4101: db/000012.sst: Input/output error
 *
 * RocksDB wraps some of these texts in the status "Corruption" or "Invalid argument", whatever
 * their cause, so an errno takes precedence over the status name.
 *
 * EILSEQ starts a repair that gives up records, and therefore needs evidence: RocksDB has rejected
 * the contents of a file, a file is missing, or a read keeps failing. A disk reports a destroyed
 * sector and a short outage with the same errno, so only a repetition can distinguish them. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/check.h"
#include "base/file_error.h"
#include "base/minmax.h"
#include "host/engine/rocksdb_state.h"

enum {
    ERRNO_MAX = 133,
    /* A salvage reads a destroyed sector many times. For this long after a read was given up, the
     * next one is therefore repeated only once. */
    KNOWN_BAD_DISK_S = 60,
};

struct failed_read {
    char path[KV_ROCKSDB_PATH_MAX];
    uint64_t offset, len;
};

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* Returns the errno whose description follows a colon in `text`, and sets *colon to that colon.
 * Returns 0 if there is none. Some descriptions begin with others, so the longest one counts. */
static int find_errno(const char *text, const char **colon)
{
    int found = 0;
    size_t found_len = 0;

    for (const char *at = strstr(text, ": "); at != NULL; at = strstr(at + 1, ": "))
        for (int error = 1; error <= ERRNO_MAX; error++) {
            const char *description = strerror(error);
            if (strlen(description) < found_len || !starts_with(at + 2, description)) continue;
            found = error;
            found_len = strlen(description);
            *colon = at;
        }
    return found;
}

/* Returns whether the system call in `text` has opened or read a file, and describes that access.
 * The path ends at `path_end`. */
static bool parse_failed_read(const char *text, const char *path_end, struct failed_read *out)
{
    static const char *const calls_without_offset[] = {
        "While reading file sequentially", "While opening a file for sequentially reading",
        "While open a file for random read", "while stat a file for size"};
    const char *call = strstr(text, "While pread offset ");
    unsigned long long offset = 0, len = UINT64_MAX;

    if (call != NULL && sscanf(call, "While pread offset %llu len %llu", &offset, &len) != 2)
        return false;
    for (size_t i = 0;
         call == NULL && i < sizeof calls_without_offset / sizeof *calls_without_offset; i++)
        call = strstr(text, calls_without_offset[i]);
    const char *colon = call != NULL ? strstr(call, ": ") : NULL;
    if (colon == NULL || colon + 2 >= path_end) return false;
    snprintf(out->path, sizeof out->path, "%.*s", (int)(path_end - colon - 2), colon + 2);
    out->offset = offset;
    out->len = len;
    return true;
}

/* Returns 0 or an errno. */
static int repeat_read(const struct failed_read *r)
{
    char scratch[16 << 10];
    const int fd = open(r->path, O_RDONLY | O_CLOEXEC);
    ssize_t n = 1;

    if (fd < 0) return errno;
    for (uint64_t done = 0; done < r->len && n > 0; done += (uint64_t)n)
        n = pread(fd, scratch, min_u64(sizeof scratch, r->len - done), (off_t)(r->offset + done));
    const int error = n < 0 ? errno : 0;
    close(fd);
    return error;
}

static bool may_be_destroyed_sector(int error)
{
    return error == EIO || error == EBADMSG || error == EUCLEAN || error == ENODATA;
}

/* Repeats the read until it works, and returns false if it never does. */
static bool wait_until_readable(const struct failed_read *r)
{
    static _Atomic int64_t known_bad_until_s;
    struct timespec now;

    for (uint32_t attempt = 1; may_be_destroyed_sector(repeat_read(r)); attempt++) {
        check(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
        if (attempt == READ_ATTEMPTS_MAX || now.tv_sec < known_bad_until_s) {
            known_bad_until_s = now.tv_sec + KNOWN_BAD_DISK_S;
            return false;
        }
        usleep(READ_RETRY_US);
    }
    return true;
}

/* Translates a status that no system call has caused. */
static int errno_of_status(const char *text)
{
    static const char *const temporary[] = {"Resource busy", "Result incomplete",
                                            "Operation timed out", "Operation failed. Try again",
                                            "Shutdown in progress"};

    if (starts_with(text, "Corruption") || starts_with(text, "NotFound") ||
        (starts_with(text, "Invalid argument") && strstr(text, ": does not exist") != NULL))
        return EILSEQ;
    for (size_t i = 0; i < sizeof temporary / sizeof *temporary; i++)
        if (starts_with(text, temporary[i])) return EAGAIN;
    /* RocksDB blames direct I/O, which is off, if only its second open of CURRENT succeeds. */
    return starts_with(text, "Invalid argument: Direct I/O is not supported") ? EAGAIN : EIO;
}

static int parse_errno_from_text(const char *text, bool may_wait)
{
    const char *io_error = strstr(text, "IO error"), *path_end = NULL;
    struct failed_read failed;

    if (io_error == NULL) return errno_of_status(text);
    const int error = find_errno(io_error, &path_end);
    if (error == 0) return EIO;
    if (error == ENOENT) return EILSEQ;
    if (!parse_failed_read(io_error, path_end, &failed)) return error;
    /* The footer of a table file has no checksum, and may name an impossible offset. */
    if (failed.offset > INT64_MAX) return EILSEQ;
    if (!may_be_destroyed_sector(error)) return error;
    return !may_wait || wait_until_readable(&failed) ? EAGAIN : EILSEQ;
}

int rocks_error_to_errno(char *text)
{
    const int error = text == NULL ? 0 : parse_errno_from_text(text, true);

    rocksdb_free(text);
    return error;
}

bool rocks_error_may_pass(const char *text)
{
    return file_error_is_transient(parse_errno_from_text(text, false));
}

int rocks_read_file(const char *path, uint8_t *out, uint64_t len)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct failed_read r = {.len = SECTOR_BYTES};
    int error = 0;

    if (fd < 0) return errno;
    snprintf(r.path, sizeof r.path, "%s", path);
    for (uint32_t attempts = 0; error == 0 && r.offset < len;) {
        const bool has_failed = pread(fd, out + r.offset, min_u64(r.len, len - r.offset),
                                      (off_t)r.offset) < 0;
        if (has_failed && (!may_be_destroyed_sector(errno) || ++attempts == READ_ATTEMPTS_MAX)) {
            error = errno;
        } else if (!has_failed || !wait_until_readable(&r)) {
            r.offset += r.len;
            attempts = 0;
        }
    }
    close(fd);
    return error;
}
