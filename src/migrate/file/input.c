/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the input of `sennit import`, and copies a pipe or the contents of a gzip file to a
 * temporary file. */
#include "migrate/file/input.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/objects/frame.h"
#include "libclient/output/progress.h"
#include "libclient/report.h"
#include "migrate/file/gzip.h"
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

/* Reads the contents of a file or pipe, and decompresses them if necessary. */
struct input_reader {
    int fd;
    const char *name;
    bool is_gzip;
    struct gzip_decoder gzip;
    struct bytes unread; /* The part of `buffer` that has not been used yet. */
    uint8_t buffer[COPY_BYTES];
};

/* Reads the next bytes into r->unread, which is empty at the end of the input. */
static bool refill(struct input_reader *r, size_t size)
{
    const ssize_t n = read_fully(r->fd, r->name, r->buffer, size);

    r->unread = (struct bytes){r->buffer, n > 0 ? (size_t)n : 0};
    return n >= 0;
}

static bool read_gzip_chunk(struct input_reader *r, struct bytes *chunk)
{
    static uint8_t out[COPY_BYTES];
    size_t len = 0;

    for (bool is_end = false; !is_end;) {
        len += gzip_decode(&r->gzip, &r->unread, out + len, (uint32_t)(sizeof out - len));
        if (len == sizeof out || r->gzip.error != NULL) break;
        if (!refill(r, sizeof r->buffer)) return false;
        is_end = r->unread.len == 0;
    }
    *chunk = (struct bytes){out, len};
    if (r->gzip.error == NULL && (len == sizeof out || gzip_is_complete(&r->gzip))) return true;
    return print_failure("cannot decompress %s: %s; copy the file again", r->name,
                         r->gzip.error != NULL ? r->gzip.error : "the gzip data is truncated");
}

/* Sets *chunk to the next bytes of the contents, which are empty at the end. Returns false after
 * printing an error. */
static bool read_chunk(struct input_reader *r, struct bytes *chunk)
{
    if (r->is_gzip) return read_gzip_chunk(r, chunk);
    if (r->unread.len == 0 && !refill(r, sizeof r->buffer)) return false;
    *chunk = r->unread;
    r->unread.len = 0;
    return true;
}

static int copy_to_temp_file(struct input_reader *r, const char *dir)
{
    struct progress_line progress = progress_begin(r->is_gzip ? "decompressed" : "received", 0, 0);
    struct bytes chunk;
    uint64_t end = 0;

    if (!read_chunk(r, &chunk) || !check_rdb_magic(r->name, chunk)) return -1;
    const int fd = spool_file_create(dir);
    bool is_read = true;
    while (is_read && chunk.len > 0 && fd >= 0 && spool_file_append(fd, &end, chunk)) {
        progress_add(&progress, 0, chunk.len);
        is_read = read_chunk(r, &chunk);
    }
    const int error = errno;
    progress_hide();
    if (is_read && chunk.len == 0) return fd;
    if (is_read)
        print_problem("cannot copy %s to a temporary file in %s: %s; choose another directory "
                      "with --spool-dir",
                      r->name, dir, strerror(error));
    if (fd >= 0) close(fd);
    return -1;
}

/* Returns `fd` if it is an uncompressed regular file, or else a file with its contents. */
static int open_contents(int fd, bool is_regular, const char *name, const char *spool_dir)
{
    static struct input_reader r;

    r.fd = fd;
    r.name = name;
    if (!refill(&r, HEAD_BYTES)) return -1;
    r.is_gzip = gzip_has_magic(r.unread);
    if (is_regular && !r.is_gzip) return check_rdb_magic(name, r.unread) ? fd : -1;
    gzip_decoder_init(&r.gzip);
    const int result = copy_to_temp_file(&r, spool_dir);
    gzip_decoder_free(&r.gzip);
    return result;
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
    else
        result = open_contents(fd, S_ISREG(status.st_mode), name, spool_dir);
    if (fd >= 0 && fd != result) close(fd);
    return result;
}
