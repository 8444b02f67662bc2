/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the audit log. See audit_file.h. */
#include "host/os/audit_file.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/json.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/memory.h"
#include "host/os/priority.h"
#include "meta/meta.h"

enum {
    RETRY_MS = 100,
    /* After a batch, the thread waits this long, so that a busy server wakes it rarely. */
    BATCH_DELAY_MS = 2,
    /* At shutdown, the thread retries failed writes for this long. A write that hangs is waited for
     * twice as long. */
    CLOSE_TIMEOUT_MS = 2000,
    RETAINED_BYTES_MAX = 256 << 10, /* A larger buffer is freed after its batch. */
};

struct audit_file {
    const char *path;
    struct log log; /* A private copy of the server log's settings, which CONFIG SET may change. */
    pthread_t thread;
    atomic_uint_fast64_t n_reopens_requested, n_reopens_done;
    atomic_int reopen_error; /* The errno of the last attempt to reopen the file, or 0. */
    atomic_int error;        /* The errno that prevents writing, or 0. */
    atomic_uint_fast64_t n_queued, n_written, n_lost;
    atomic_uint_fast64_t close_deadline_ns; /* 0 until audit_file_close(). */

    pthread_mutex_t mutex; /* Protects the next fields. */
    pthread_cond_t has_work;
    struct audit_batch {
        struct mem mem;
        struct buf lines;
        /* The number of lines dropped after those in `lines` because the queue was full, and the
         * time of the first drop. */
        uint64_t n_lost;
        struct wall_time lost_at;
        char server_name[META_NAME_MAX + 1];
    } batches[2], *queue;

    /* The next fields belong to the thread. */
    int fd;
    size_t partial_bytes; /* The length of the incomplete line at the end of the file. */
};

/* ---- lines ---- */

static void append_json_time(struct buf *out, const char *name, struct wall_time at)
{
    char text[LOG_TIME_MAX];

    log_format_time(text, at);
    json_add_str(out, name, text);
}

static void begin_audit_line(struct buf *out, const char *server_name)
{
    json_open(out, NULL, '{');
    append_json_time(out, "time", clock_wall());
    json_add_str(out, "server", server_name);
}

static void append_lost_lines_event(struct audit_batch *b)
{
    begin_audit_line(&b->lines, b->server_name);
    json_add_str(&b->lines, "event", "lost");
    json_add_uint(&b->lines, "lines", b->n_lost);
    append_json_time(&b->lines, "since", b->lost_at);
    buf_put(&b->lines, "}\n", 2);
    b->n_lost = 0;
}

/* ---- the file ---- */

/* Returns whether a regular file ends inside a line, as a crash can leave it. */
static bool ends_inside_line(const char *path, const struct stat *st)
{
    char last = '\n';

    if (!S_ISREG(st->st_mode) || st->st_size == 0) return false;
    const int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) return false;
    const bool was_read = pread(fd, &last, 1, st->st_size - 1) == 1;
    close(fd);
    return was_read && last != '\n';
}

static void sync_and_close_file(struct audit_file *f)
{
    struct stat st;

    if (f->fd < 0) return;
    if (fstat(f->fd, &st) == 0 && S_ISREG(st.st_mode)) {
        if (f->partial_bytes > 0 && st.st_size >= (off_t)f->partial_bytes)
            (void)!ftruncate(f->fd, st.st_size - (off_t)f->partial_bytes);
        if (fdatasync(f->fd) != 0)
            log_linef(&f->log, LOG_ERROR, "cannot sync the audit log %s: %s", f->path,
                      strerror(errno));
    }
    close(f->fd);
    f->fd = -1;
    f->partial_bytes = 0;
}

/* Opens the path, and closes the previous file if the path names another one. Returns 0
 * or an errno. After an error, the previous file stays open. */
static int open_audit_path(struct audit_file *f)
{
    const int fd = open(f->path, O_WRONLY | O_APPEND | O_CREAT | O_NONBLOCK | O_NOCTTY | O_CLOEXEC,
                        0600);
    struct stat st, old;

    if (fd < 0) return errno;
    int error = fstat(fd, &st) == 0 ? 0 : errno;
    const bool is_same = error == 0 && f->fd >= 0 && fstat(f->fd, &old) == 0 &&
                         st.st_dev == old.st_dev && st.st_ino == old.st_ino;
    if (error == 0 && !is_same && ends_inside_line(f->path, &st) && write(fd, "\n", 1) < 0)
        error = errno;
    if (error != 0 || is_same) {
        close(fd);
        return error;
    }
    sync_and_close_file(f);
    f->fd = fd;
    return 0;
}

static const char *audit_error_text(int error)
{
    return error == ENXIO || error == EPIPE ? "the pipe has no reader" : strerror(error);
}

static void record_write_result(struct audit_file *f, int error)
{
    const int before = atomic_exchange(&f->error, error);

    if (error != 0 && before == 0)
        log_linef(&f->log, LOG_ERROR,
                  "cannot write the audit log %s: %s; retrying, and lines are lost once "
                  "%d MB are waiting",
                  f->path, audit_error_text(error), AUDIT_QUEUE_BYTES >> 20);
    else if (error == 0 && before != 0)
        log_linef(&f->log, LOG_INFO, "audit log resumed: %s is writable again", f->path);
}

static void reopen_if_requested(struct audit_file *f)
{
    const uint64_t n_requested = f->n_reopens_requested;

    if (n_requested == f->n_reopens_done) return;
    const int error = open_audit_path(f);
    f->reopen_error = error;
    f->n_reopens_done = n_requested;
    if (error != 0 && f->fd >= 0)
        log_linef(&f->log, LOG_ERROR,
                  "cannot reopen the audit log %s: %s; the previous file stays in use", f->path,
                  audit_error_text(error));
}

/* Writes some of `lines`, which starts with the file's incomplete line, if any. Removes
 * the completed lines from `lines`. Returns 0 or an errno. */
static int write_pending_lines(struct audit_file *f, struct bytes *lines)
{
    const ssize_t n = write(f->fd, lines->at + f->partial_bytes, lines->len - f->partial_bytes);

    if (n < 0 && errno == EAGAIN) {
        (void)poll(&(struct pollfd){.fd = f->fd, .events = POLLOUT}, 1, RETRY_MS);
        return 0;
    }
    if (n <= 0) return n == 0 ? EIO : errno;
    f->partial_bytes += (size_t)n;
    for (const uint8_t *end; (end = memchr(lines->at, '\n', f->partial_bytes)) != NULL;) {
        const size_t len = (size_t)(end + 1 - lines->at);
        *lines = (struct bytes){end + 1, lines->len - len};
        f->partial_bytes -= len;
        f->n_written++;
    }
    return 0;
}

/* Writes and empties the batch. Returns false if the time for closing has run out. */
static bool write_audit_batch(struct audit_file *f, struct audit_batch *b)
{
    struct bytes rest = buf_bytes(&b->lines);

    reopen_if_requested(f);
    while (rest.len > 0) {
        if (f->close_deadline_ns != 0 && clock_monotonic_ns() >= f->close_deadline_ns) return false;
        reopen_if_requested(f);
        int error = f->fd < 0 ? open_audit_path(f) : 0;
        if (error == 0) error = write_pending_lines(f, &rest);
        record_write_result(f, error);
        if (error != 0) (void)poll(NULL, 0, RETRY_MS);
    }
    b->lines.len = 0;
    if (b->lines.cap > RETAINED_BYTES_MAX) buf_free(&b->lines);
    return true;
}

/* ---- the thread ---- */

static bool is_batch_empty(const struct audit_batch *b)
{
    return b->lines.len == 0 && b->n_lost == 0;
}

/* Waits for queued lines, and swaps the queue's buffer with the thread's empty one. */
static struct audit_batch *wait_for_batch(struct audit_file *f)
{
    pthread_mutex_lock(&f->mutex);
    while (is_batch_empty(f->queue) && !audit_file_is_reopening(f) && f->close_deadline_ns == 0)
        pthread_cond_wait(&f->has_work, &f->mutex);
    struct audit_batch *taken = f->queue;
    f->queue = &f->batches[taken == f->batches];
    pthread_mutex_unlock(&f->mutex);
    return taken;
}

static void *audit_thread_main(void *ctx)
{
    struct audit_file *f = ctx;
    for (bool is_last = false; !is_last;) {
        is_last = f->close_deadline_ns != 0;
        struct audit_batch *b = wait_for_batch(f);
        if (b->n_lost > 0) {
            log_linef(&f->log, LOG_ERROR,
                      "lost %llu lines of the audit log, because %s did not accept them "
                      "in time",
                      (unsigned long long)b->n_lost, f->path);
            append_lost_lines_event(b);
            f->n_queued++;
        }
        if (!write_audit_batch(f, b)) break;
        if (!is_last) (void)poll(NULL, 0, BATCH_DELAY_MS);
    }
    sync_and_close_file(f);
    return NULL;
}

/* ---- the event loop ---- */

void audit_file_append(struct audit_file *f, const char *server_name, struct bytes fields)
{
    pthread_mutex_lock(&f->mutex);
    struct audit_batch *b = f->queue;
    if (is_batch_empty(b)) pthread_cond_signal(&f->has_work);
    if (b->lines.len < AUDIT_QUEUE_BYTES) {
        begin_audit_line(&b->lines, server_name);
        buf_put_u8(&b->lines, ',');
        buf_put(&b->lines, fields.at, fields.len);
        buf_put(&b->lines, "}\n", 2);
        f->n_queued++;
    } else {
        if (b->n_lost++ == 0) {
            b->lost_at = clock_wall();
            snprintf(b->server_name, sizeof b->server_name, "%s", server_name);
        }
        f->n_lost++;
    }
    pthread_mutex_unlock(&f->mutex);
}

static void wake_audit_thread(struct audit_file *f)
{
    pthread_mutex_lock(&f->mutex);
    pthread_cond_signal(&f->has_work);
    pthread_mutex_unlock(&f->mutex);
}

void audit_file_reopen(struct audit_file *f)
{
    f->n_reopens_requested++;
    wake_audit_thread(f);
}

bool audit_file_is_reopening(const struct audit_file *f)
{
    return f->n_reopens_done != f->n_reopens_requested;
}

const char *audit_file_reopen_error(const struct audit_file *f)
{
    const int error = f->reopen_error;

    return error != 0 ? audit_error_text(error) : NULL;
}

bool audit_file_get_info_field(struct audit_file *f, const char *name, char *out, size_t out_bytes)
{
    const int error = f->error;
    const bool wants_lost = strcmp(name, "audit_lines_lost") == 0;

    if (wants_lost || strcmp(name, "audit_lines_written") == 0)
        return snprintf(out, out_bytes, "%llu",
                        (unsigned long long)(wants_lost ? f->n_lost : f->n_written)) > 0;
    return strcmp(name, "audit_error") == 0 && error != 0 &&
           snprintf(out, out_bytes, "%s", audit_error_text(error)) > 0;
}

static void audit_file_free(struct audit_file *f)
{
    buf_free(&f->batches[0].lines);
    buf_free(&f->batches[1].lines);
    pthread_cond_destroy(&f->has_work);
    pthread_mutex_destroy(&f->mutex);
    free(f);
}

struct audit_file *audit_file_open(const char *path, const struct log *log,
                                   char why[AUDIT_ERROR_MAX])
{
    struct audit_file *f = calloc_or_exit(1, sizeof *f);
    struct stat st;

    f->path = path;
    f->log = *log;
    f->fd = -1;
    f->queue = f->batches;
    for (size_t i = 0; i < 2; i++) {
        f->batches[i].mem = memory_malloc_allocator();
        f->batches[i].lines = buf_new(&f->batches[i].mem);
    }
    check(pthread_mutex_init(&f->mutex, NULL) == 0);
    check(pthread_cond_init(&f->has_work, NULL) == 0);
    int error = open_audit_path(f);
    /* Do not fail the startup for a full disk or a FIFO without a reader. Both may be temporary,
     * and the thread opens the file again. */
    if (error == ENOSPC || error == EDQUOT ||
        (error == ENXIO && stat(path, &st) == 0 && S_ISFIFO(st.st_mode)))
        error = 0;
    /* A write beyond `ulimit -f` must fail with EFBIG instead of ending the process. */
    if (error == 0) error = thread_create_without_signals(&f->thread, audit_thread_main, f);
    if (error == 0) return f;
    snprintf(why, AUDIT_ERROR_MAX,
             "cannot open the audit log %.800s: %s; set --audit-file to a file that this "
             "user may write",
             path, strerror(error));
    sync_and_close_file(f);
    audit_file_free(f);
    return NULL;
}

void audit_file_close(struct audit_file *f)
{
    struct timespec until;

    f->close_deadline_ns = clock_monotonic_ns() + CLOSE_TIMEOUT_MS * NS_PER_MS;
    wake_audit_thread(f);
    check(clock_gettime(CLOCK_REALTIME, &until) == 0);
    until.tv_sec += 2 * CLOSE_TIMEOUT_MS / 1000;
    const bool has_ended = pthread_timedjoin_np(f->thread, NULL, &until) == 0;
    pthread_mutex_lock(&f->mutex);
    const uint64_t unwritten = f->n_queued - f->n_written + f->queue->n_lost;
    pthread_mutex_unlock(&f->mutex);
    if (unwritten > 0)
        log_linef(&f->log, LOG_ERROR,
                  "lost %llu lines of the audit log, because %s did not accept them before "
                  "the server stopped",
                  (unsigned long long)unwritten, f->path);
    /* A thread that hangs in a write still uses `f`, so free it only if the thread has ended. */
    if (has_ended) audit_file_free(f);
}
