/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the input of `sennit import`, and copies a pipe to a temporary file. */
#include "migrate/input.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/objects/frame.h"
#include "libclient/output/progress.h"
#include "libclient/report.h"
#include "migrate/spool.h"

enum { HEAD_BYTES = 512, COPY_BYTES = 64 << 10 };

#define MESSAGE_COMPRESSED(program)                                                                \
    "is compressed with " program "; use `" program " -dc FILE | sennit import -`"
#define MESSAGE_BACKUP "is part of a sennit backup; use `sennit restore` on its directory"

/* Recognizes a format other than RDB by its first bytes, and returns a message that says what to
 * do. Returns NULL if the RDB reader should check the input. */
static const char *describe_non_rdb_format(struct bytes head)
{
    static const struct {
        size_t offset;
        const char *magic, *text;
    } formats[] = {
        {0, "\x1f\x8b", MESSAGE_COMPRESSED("gzip")},
        {0, "\x28\xb5\x2f\xfd", MESSAGE_COMPRESSED("zstd")},
        {0, "\xfd\x37zXZ", MESSAGE_COMPRESSED("xz")},
        {0, "BZh", MESSAGE_COMPRESSED("bzip2")},
        {0, "\x04\x22\x4d\x18", MESSAGE_COMPRESSED("lz4")},
        {0, "PK\x03\x04", "is a zip archive; extract the RDB file from it"},
        {257, "ustar", "is a tar archive; extract the RDB file from it"},
        {0, "*", "is an append-only file (AOF), not an RDB file; " ADVICE_AOF},
        {0, "#TS:", "is an append-only file (AOF), not an RDB file; " ADVICE_AOF},
        {0, "file ", "is the manifest of append-only files (AOF); " ADVICE_AOF},
        {0, "sennit-backup ", MESSAGE_BACKUP},
        {5, "SNTCOPY", MESSAGE_BACKUP},
    };

    if (head.len == 0) return "is empty; check the command that wrote it";
    if (object_frame_looks_like_header(head)) return MESSAGE_BACKUP;
    for (size_t i = 0; i < sizeof formats / sizeof *formats; i++) {
        const size_t offset = formats[i].offset, len = strlen(formats[i].magic);
        if (head.len >= offset + len && memcmp(head.at + offset, formats[i].magic, len) == 0)
            return formats[i].text;
    }
    return NULL;
}

static bool check_rdb_magic(const char *name, struct bytes head)
{
    const bool has_magic = head.len >= 6 &&
                           (memcmp(head.at, "REDIS", 5) == 0 || memcmp(head.at, "VALKEY", 6) == 0);
    const char *text = has_magic ? NULL : describe_non_rdb_format(head);

    if (text == NULL && !has_magic && head.len >= 6)
        text = "is not an RDB file: it does not start with REDIS or VALKEY (offset 0)";
    if (text != NULL) print_problem("%s %s", name, text);
    return text == NULL;
}

static void report_directory_input(int fd, const char *name)
{
    if (faccessat(fd, "manifest", F_OK, 0) == 0)
        print_problem("%s is a sennit backup, not an RDB file; use `sennit restore`", name);
    else if (faccessat(fd, "dump.rdb", F_OK, 0) == 0)
        print_problem("%s is a directory; did you mean the file dump.rdb in it?", name);
    else if (faccessat(fd, "appendonly.aof.manifest", F_OK, 0) == 0 ||
             faccessat(fd, "appendonlydir", F_OK, 0) == 0)
        print_problem("%s is a directory with append-only files (AOF); " ADVICE_AOF, name);
    else
        print_problem("%s is a directory; give the path of an RDB file", name);
}

/* Reads until `size` bytes or the end have arrived. Returns -1 after printing an error. */
static ssize_t read_fully(int fd, const char *name, uint8_t *into, size_t size)
{
    size_t len = 0;

    while (len < size) {
        const ssize_t n = read(fd, into + len, size - len);
        if (n == 0) break;
        if (n > 0) len += (size_t)n;
        if (n > 0 || errno == EINTR) continue;
        print_problem("cannot read %s: %s", name, strerror(errno));
        return -1;
    }
    return (ssize_t)len;
}

static int copy_pipe_to_temp_file(int from, const char *name, const char *dir)
{
    static uint8_t chunk[COPY_BYTES];
    struct progress_line progress = progress_begin("received", 0, 0);
    uint64_t end = 0;
    ssize_t n = read_fully(from, name, chunk, HEAD_BYTES);

    if (n < 0 || !check_rdb_magic(name, (struct bytes){chunk, (size_t)n})) return -1;
    const int fd = spool_file_create(dir);
    while (n > 0 && fd >= 0 && spool_file_append(fd, &end, (struct bytes){chunk, (size_t)n})) {
        progress_add(&progress, 0, (uint64_t)n);
        n = read_fully(from, name, chunk, sizeof chunk);
    }
    const int error = errno;
    progress_hide(&progress);
    if (n == 0) return fd;
    if (n > 0)
        print_problem("cannot copy %s to a temporary file in %s: %s; choose another directory "
                      "with --spool-dir",
                      name, dir, strerror(error));
    if (fd >= 0) close(fd);
    return -1;
}

static bool check_rdb_header(int fd, const char *name)
{
    uint8_t head[HEAD_BYTES];
    const ssize_t n = read_fully(fd, name, head, sizeof head);

    return n >= 0 && check_rdb_magic(name, (struct bytes){head, (size_t)n});
}

int import_open_input(const char *path, const char *name, const char *spool_dir)
{
    const int fd = strcmp(path, "-") == 0 ? dup(STDIN_FILENO) : open(path, O_RDONLY | O_CLOEXEC);
    struct stat status;
    int result = -1;

    if (fd < 0 || fstat(fd, &status) != 0)
        print_problem("cannot open %s: %s", name, strerror(errno));
    else if (S_ISDIR(status.st_mode))
        report_directory_input(fd, name);
    else if (isatty(fd) != 0)
        print_problem("%s is a terminal; pipe an RDB file into `sennit import -`", name);
    else if (!S_ISREG(status.st_mode))
        result = copy_pipe_to_temp_file(fd, name, spool_dir);
    else if (check_rdb_header(fd, name))
        return fd;
    if (fd >= 0) close(fd);
    return result;
}
