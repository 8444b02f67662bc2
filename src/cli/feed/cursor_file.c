/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and replaces the cursor file of `sennit feed`. See cursor_file.h. */
#include "cli/feed/cursor_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/hash.h"
#include "host/os/memory.h"
#include "libclient/publish_file.h"
#include "libclient/report.h"
#include "mirror/feed/parse.h"

#define MAGIC "sennit-feed-cursor"
#define ADVICE "; use another file, or remove this file to start again"

enum { FILE_BYTES_MAX = 64 << 20 };

static bool report_file_error(const struct cursor_file *f, const char *action, int error)
{
    return print_failure("cannot %s the cursor file %s: %s", action, f->name, strerror(error));
}

static bool report_unusable_file(const struct cursor_file *f, const char *why)
{
    return print_failure("the cursor file %s %s", f->name, why);
}

bool cursor_file_open(struct cursor_file *f, const char *name)
{
    struct stat opened, named;

    *f = (struct cursor_file){.name = name, .fd = -1};
    if (realpath(name, f->path) == NULL) {
        if (errno != ENOENT) return report_file_error(f, "open", errno);
        if (lstat(name, &named) == 0) return report_unusable_file(f, "is a broken symbolic link");
        return snprintf(f->path, sizeof f->path, "%s", name) < (int)sizeof f->path ||
               report_file_error(f, "open", ENAMETOOLONG);
    }
    f->fd = open(f->path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (f->fd < 0 || fstat(f->fd, &opened) != 0) return report_file_error(f, "open", errno);
    if (!S_ISREG(opened.st_mode)) return report_unusable_file(f, "is not a regular file");
    /* If the path now refers to another inode, the process that holds the lock has replaced the
     * file. */
    if ((flock(f->fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK) ||
        (stat(f->path, &named) == 0 && named.st_ino != opened.st_ino))
        return report_unusable_file(f,
                                    "is in use by another process; give each reader its own file");
    return true;
}

void cursor_file_close(struct cursor_file *f)
{
    if (f->fd >= 0) close(f->fd);
    f->fd = -1;
}

/* ---- reading ---- */

/* Rewrites a text as cursor_file_save() would have written it: without a byte order mark
 * or empty lines, with single spaces, and with '\n' after each line. */
static void normalize_whitespace(struct bytes text, struct buf *out)
{
    uint8_t separator = 0;

    for (size_t i = text.len >= 3 && memcmp(text.at, "\xef\xbb\xbf", 3) == 0 ? 3 : 0; i < text.len;
         i++) {
        const uint8_t c = text.at[i];
        if (c == '\r' || c == '\n') {
            separator = '\n';
        } else if (c == ' ' || c == '\t') {
            if (separator == 0) separator = ' ';
        } else {
            if (separator != 0 && out->len > 0) buf_put_u8(out, separator);
            buf_put_u8(out, c);
            separator = 0;
        }
    }
    buf_put_u8(out, '\n');
}

enum { CHECKSUM_LINE_BYTES = sizeof "end 12345678\n" - 1 };

static void format_checksum_line(struct bytes lines, char end[CHECKSUM_LINE_BYTES + 1])
{
    snprintf(end, CHECKSUM_LINE_BYTES + 1, "end %08x\n", (unsigned)hash64(lines));
}

/* Checks the first and the last line of the normalized *text, and removes them. */
static bool strip_header_and_checksum(const struct cursor_file *f, struct bytes *text)
{
    struct bytes first;
    char end[CHECKSUM_LINE_BYTES + 1];

    if (!bytes_pop_until(text, '\n', &first) ||
        !bytes_equal(feed_pop_word(&first), BYTES_OF(MAGIC)))
        return report_unusable_file(f, "was not written by `sennit feed`" ADVICE);
    if (!bytes_equal_str(first, " 1"))
        return report_unusable_file(f,
                                    "has a format that this version of sennit cannot read" ADVICE);
    if (text->len > CHECKSUM_LINE_BYTES) {
        text->len -= CHECKSUM_LINE_BYTES;
        format_checksum_line(*text, end);
        if (memcmp(text->at + text->len, end, CHECKSUM_LINE_BYTES) == 0 &&
            text->at[text->len - 1] == '\n')
            return true;
    }
    return report_unusable_file(f, "is corrupt: its checksum is wrong or missing" ADVICE);
}

static bool add_saved_stream(const struct cursor_file *f, struct feed_reader *r, struct bytes line,
                             const struct stream_name_parts *current)
{
    const struct bytes name = feed_pop_word(&line), id = feed_pop_word(&line);
    const struct bytes after = line.len > 0 ? (struct bytes){line.at + 1, line.len - 1} : line;
    struct stream_name_parts saved;

    if (!parse_feed_stream_name(name, &saved) || saved.is_raw ||
        feed_reader_add_stream(r, name, id, after) == NULL)
        return report_unusable_file(f, "is corrupt: a stream or an id is invalid" ADVICE);
    const bool is_same_keyspace = bytes_equal(saved.keyspace, current->keyspace);
    if (is_same_keyspace && bytes_equal(saved.cluster, current->cluster))
        return bytes_equal(saved.prefixes, current->prefixes) ||
               report_unusable_file(f, "was written with other --prefix options" ADVICE);
    const struct bytes theirs = is_same_keyspace ? saved.cluster : saved.keyspace;
    const struct bytes ours = is_same_keyspace ? current->cluster : current->keyspace;
    return print_failure("the cursor file %s belongs to %s '%.*s', not to '%.*s'" ADVICE, f->name,
                         is_same_keyspace ? "cluster" : "keyspace", BYTES_ARGS(theirs),
                         BYTES_ARGS(ours));
}

bool cursor_file_load(const struct cursor_file *f, struct feed_reader *r)
{
    struct mem mem = memory_malloc_allocator();
    struct buf raw = buf_new(&mem), text = buf_new(&mem), name = buf_new(&mem);
    struct stream_name_parts current;

    buf_putf(&name, "%s", r->streams[0]->name);
    bool ok = parse_feed_stream_name(buf_bytes(&name), &current) &&
              (read_fully(f->fd, &raw, FILE_BYTES_MAX) || report_file_error(f, "read", errno));
    while (r->n_streams > 0)
        feed_reader_remove_stream(r, r->streams[0]);
    normalize_whitespace(buf_bytes(&raw), &text);
    struct bytes lines = buf_bytes(&text);
    ok = ok && strip_header_and_checksum(f, &lines);
    for (struct bytes line; ok && bytes_pop_until(&lines, '\n', &line);)
        ok = add_saved_stream(f, r, line, &current);
    buf_free(&raw);
    buf_free(&text);
    buf_free(&name);
    return ok;
}

/* ---- writing ---- */

static void format_cursor_file(const struct feed_reader *r, struct buf *out)
{
    char end[CHECKSUM_LINE_BYTES + 1];

    buf_putf(out, MAGIC " 1\n");
    const size_t start = out->len;
    for (uint32_t i = 0; i < r->n_streams; i++) {
        const struct feed_stream *s = r->streams[i];
        if (s->is_finished) continue;
        buf_putf(out, "%s %s%s%s\n", s->name, s->id, s->pending_sources[0] != 0 ? " " : "",
                 s->pending_sources);
    }
    format_checksum_line((struct bytes){out->at + start, out->len - start}, end);
    buf_put(out, end, CHECKSUM_LINE_BYTES);
}

bool cursor_file_save(struct cursor_file *f, const struct feed_reader *r)
{
    struct mem mem = memory_malloc_allocator();
    struct buf text = buf_new(&mem);
    char temporary[PATH_MAX + 16];
    const bool is_new = f->fd < 0;
    struct stat old;

    snprintf(temporary, sizeof temporary, "%s.partial", f->path);
    const int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0666);
    if (fd < 0) return report_file_error(f, "write", errno);
    flock(fd, LOCK_EX | LOCK_NB);
    if (!is_new && fstat(f->fd, &old) == 0) fchmod(fd, old.st_mode & 0777);
    format_cursor_file(r, &text);
    /* Replacing an existing file needs no directory sync. If a crash restores the older cursor,
     * some lines are merely printed again. */
    const enum publish_result result = write_fully(fd, buf_bytes(&text))
                                           ? publish_file(fd, (struct path_at){AT_FDCWD, temporary},
                                                          (struct path_at){AT_FDCWD, f->path},
                                                          is_new ? PUBLISH_REPLACE
                                                                 : PUBLISH_REPLACE_LAZILY)
                                           : PUBLISH_FILE_SYNC_FAILED;
    const bool is_renamed = result == PUBLISH_DONE || result == PUBLISH_DIRECTORY_SYNC_FAILED;
    const bool ok = result == PUBLISH_DONE ||
                    report_file_error(f, is_renamed ? "sync" : "write", errno);
    buf_free(&text);
    if (!is_renamed) {
        unlink(temporary);
        close(fd);
        return false;
    }
    cursor_file_close(f);
    f->fd = fd;
    return ok;
}
