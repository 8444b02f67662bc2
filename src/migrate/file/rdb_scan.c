/* SPDX-License-Identifier: Apache-2.0 */
/* Maps an RDB file, feeds it to the reader, and detects changes to the file. */
#include "migrate/file/rdb_scan.h"

#include <ctype.h>
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "backup/key_loader/load.h"
#include "libclient/report.h"
#include "migrate/file/input.h"

enum {
    /* A page fault may map this much at once, including pages that were just released. */
    RELEASE_BYTES = 2 << 20,
    /* The length of the random hex text that ends a diskless replication snapshot. */
    EOF_MARK_BYTES = 40,
};

#define ADVICE_CHANGED "wait until the file is complete, or copy it, and run the command again"

/* Reading a mapped page raises SIGBUS if the file has become shorter or the disk fails. */
static void exit_on_bus_error(int signal_number)
{
    static const char text[] = "\nsennit: the file changed during the import, or its disk "
                               "failed; " ADVICE_CHANGED "\n";
    const ssize_t ignored = write(STDERR_FILENO, text, sizeof text - 1);

    (void)ignored;
    (void)signal_number;
    _exit(1);
}

bool rdb_scan_open(struct rdb_scan *s, int fd, const char *name, struct mem *mem)
{
    void *at = MAP_FAILED;

    *s = (struct rdb_scan){.fd = fd, .name = name, .mem = mem};
    if (fstat(fd, &s->file_stat) == 0)
        at = mmap(NULL, (size_t)s->file_stat.st_size, PROT_READ, MAP_SHARED, fd, 0);
    if (at == MAP_FAILED)
        return print_failure("cannot map %s into memory: %s", name, strerror(errno));
    s->contents = (struct bytes){at, (size_t)s->file_stat.st_size};
    madvise(at, s->contents.len, MADV_SEQUENTIAL);
    signal(SIGBUS, exit_on_bus_error);
    return true;
}

static void *mapped_address(const struct rdb_scan *s, uint64_t offset)
{
    return (void *)(uintptr_t)(s->contents.at + offset);
}

void rdb_scan_close(struct rdb_scan *s)
{
    if (s->contents.len > 0) munmap(mapped_address(s, 0), s->contents.len);
    s->contents.len = 0;
    signal(SIGBUS, SIG_DFL);
}

bool rdb_scan_check_unchanged(struct rdb_scan *s)
{
    struct stat now;

    progress_add(&s->progress, 0, 0);
    if (fstat(s->fd, &now) == 0 && now.st_size == s->file_stat.st_size &&
        now.st_mtim.tv_sec == s->file_stat.st_mtim.tv_sec &&
        now.st_mtim.tv_nsec == s->file_stat.st_mtim.tv_nsec)
        return true;
    return print_failure("%s changed during the import; " ADVICE_CHANGED, s->name);
}

void rdb_scan_report_error(struct rdb_scan *s, uint64_t offset, const struct rdb_record *record,
                           const char *cause)
{
    char text[LOAD_KEY_TEXT_MAX];

    if (rdb_record_has_key(record))
        print_problem("%s: offset %llu: key '%s' in database %llu: %s", s->name,
                      (unsigned long long)offset, load_format_key(record->key, text),
                      (unsigned long long)record->database, cause);
    else
        print_problem("%s: offset %llu: %s", s->name, (unsigned long long)offset, cause);
}

/* Updates the progress line if the scan has not reached `offset` before. */
static void show_progress(struct rdb_scan *s, uint64_t offset)
{
    if (offset > s->progress.bytes) progress_add(&s->progress, 0, offset - s->progress.bytes);
}

/* Releases the pages before `offset`, and shows the progress. The offset goes back when a
 * large value is read again. */
static void release_read_pages(void *scan, uint64_t offset)
{
    struct rdb_scan *s = scan;
    const uint64_t end = offset - offset % RELEASE_BYTES;
    const uint64_t last = s->released_offset < end ? s->released_offset : end;
    const uint64_t start = last < RELEASE_BYTES ? 0 : last - RELEASE_BYTES;
    const uint64_t stop = s->released_offset > end ? s->released_offset + RELEASE_BYTES : end;

    if (end != s->released_offset)
        madvise(mapped_address(s, start), (stop < s->contents.len ? stop : s->contents.len) - start,
                MADV_DONTNEED);
    s->released_offset = end;
    show_progress(s, offset);
}

static bool is_eof_mark(struct bytes tail)
{
    for (size_t i = 0; i < tail.len && i < EOF_MARK_BYTES; i++)
        if (isxdigit(tail.at[i]) == 0) return false;
    return tail.len == EOF_MARK_BYTES;
}

/* Checks the bytes after the checksum. `redis-cli --rdb -` cannot remove the end mark from
 * its output. */
static bool check_trailing_bytes(struct rdb_scan *s, const struct rdb_record *end)
{
    const uint64_t offset = end->offset + 1 + sizeof(uint64_t);
    if (offset >= s->contents.len) return true;
    const struct bytes tail = {s->contents.at + offset, s->contents.len - offset};

    if (is_eof_mark(tail)) return true;
    rdb_scan_report_error(s, offset, end,
                          tail.at[0] == '*' || tail.at[0] == '#'
                              ? "commands follow the RDB data, so this is an append-only file "
                                "(AOF); " ADVICE_AOF
                              : "unexpected bytes follow the checksum; copy the file again");
    return false;
}

static bool visit_all_records(struct rdb_scan *s, rdb_scan_visitor *visit, void *context)
{
    struct rdb_record record;

    while (rdb_file_next(&s->file, &record) || rdb_file_skip_key(&s->file, &record)) {
        if (record.kind == RDB_END)
            return rdb_scan_check_unchanged(s) && check_trailing_bytes(s, &record);
        show_progress(s, record.offset);
        if (!visit(context, &record)) return false;
        s->progress.keys += record.kind == RDB_KEY;
    }
    if (rdb_scan_check_unchanged(s))
        rdb_scan_report_error(s, s->file.error.offset, &record, s->file.error.text);
    return false;
}

bool rdb_scan_visit_records(struct rdb_scan *s, const char *verb, rdb_scan_visitor *visit,
                            void *context)
{
    s->progress = progress_begin(verb, 0, s->contents.len);
    if (!rdb_scan_check_unchanged(s)) return false;
    rdb_file_open(&s->file, s->contents, s->mem);
    s->file.progress = release_read_pages;
    s->file.ctx = s;
    s->file.is_validated = s->is_validated;
    s->is_validated = visit_all_records(s, visit, context);
    rdb_file_close(&s->file);
    progress_hide();
    return s->is_validated;
}
