/* SPDX-License-Identifier: Apache-2.0 */
/* Formats and writes the JSON lines of `sennit feed`. See lines.h. */
#include "cli/feed/lines.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/json.h"
#include "libclient/report.h"

/* The optional fields of an entry whose text is already JSON, with the brackets that the
 * text needs. */
static const struct {
    const char *name, *open, *close;
} json_fields[] = {{"time", "", ""},
                   {"shards", "[", "]"},
                   {"prepared", "", ""},
                   {"next", "", ""},
                   {"streams", "", ""}};

static void append_raw_json_field(struct buf *out, const char *name, const char *open,
                                  struct bytes text, const char *close)
{
    json_put_name(out, name);
    buf_put(out, open, strlen(open));
    buf_put(out, text.at, text.len);
    buf_put(out, close, strlen(close));
}

void feed_lines_format(struct buf *out, uint32_t shard, const struct feed_entry *entry)
{
    static const char *const text_fields[] = {"txn", "adopted", "omitted"};

    json_open(out, NULL, '{');
    json_add_uint(out, "shard", shard);
    json_add_text(out, "id", entry->id);
    append_raw_json_field(out, "changes", "", entry->data, "");
    if (entry->snapshot.len > 0) json_add_text(out, "snapshot", entry->snapshot);
    if (value_map_get(entry->fields, "current") != NULL) json_add_bool(out, "current", true);
    if (value_map_get(entry->fields, "merged") != NULL) json_add_bool(out, "merged", true);
    for (size_t i = 0; i < sizeof text_fields / sizeof *text_fields; i++) {
        const struct bytes text = row_get_text(entry->fields, text_fields[i]);
        if (text.len > 0) json_add_text(out, text_fields[i], text);
    }
    for (size_t i = 0; i < sizeof json_fields / sizeof *json_fields; i++) {
        const struct bytes text = row_get_text(entry->fields, json_fields[i].name);
        if (text.len > 0)
            append_raw_json_field(out, json_fields[i].name, json_fields[i].open, text,
                                  json_fields[i].close);
    }
    json_close(out, '}');
    buf_put_u8(out, '\n');
}

bool feed_lines_report_error(int error)
{
    return print_failure("cannot write to standard output: %s",
                         error == EINTR ? "the consumer does not read" : strerror(error));
}

static bool is_stdout_regular_file(struct stat *st)
{
    return fstat(STDOUT_FILENO, st) == 0 && S_ISREG(st->st_mode);
}

/* Removes the incomplete last line of `written`, so that a later run can append to the
 * file. */
static void remove_incomplete_line(struct bytes written)
{
    const uint8_t *newline = memrchr(written.at, '\n', written.len);
    const off_t len = (off_t)written.len - (newline != NULL ? newline + 1 - written.at : 0);
    struct stat st;

    if (len == 0 || !is_stdout_regular_file(&st) || lseek(STDOUT_FILENO, 0, SEEK_CUR) != st.st_size)
        return;
    if (ftruncate(STDOUT_FILENO, st.st_size - len) == 0) lseek(STDOUT_FILENO, 0, SEEK_END);
}

bool feed_lines_write(struct bytes lines, const volatile sig_atomic_t *is_overdue)
{
    struct pollfd output = {.fd = STDOUT_FILENO, .events = POLLOUT};

    for (size_t done = 0; done < lines.len;) {
        const ssize_t n = write(STDOUT_FILENO, lines.at + done, lines.len - done);
        int error = n < 0 && errno != EINTR && errno != EAGAIN ? errno : 0;
        if (n < 0 && errno == EAGAIN) poll(&output, 1, -1);
        if (n > 0) done += (size_t)n;
        if (error == 0 && done < lines.len && *is_overdue != 0) error = EINTR;
        if (error == 0) continue;
        remove_incomplete_line((struct bytes){lines.at, done});
        return feed_lines_report_error(error);
    }
    return true;
}

bool feed_lines_sync(void)
{
    struct stat st;

    return !is_stdout_regular_file(&st) || fdatasync(STDOUT_FILENO) == 0 ||
           feed_lines_report_error(errno);
}
