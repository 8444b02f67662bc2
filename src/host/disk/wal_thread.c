/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the threads that do the file I/O of the write-ahead log. See
 * wal_thread.h. */
#include "host/disk/wal_thread.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/resource.h>

#include "host/disk/wal_file.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/priority.h"

/* Maximum total size of a batch of log writes that the event loop performs itself,
 * instead of waking the WAL thread. Copying this many bytes to the page cache takes a few
 * microseconds. */
enum { INLINE_WRITE_BYTES_MAX = 16 << 10 };
#define SLOW_WRITE_NS (1 * NS_PER_MS)
/* When a WAL write on the event loop's thread is slow, the loop monitors its writes for this many
 * times the duration of that write. A second slow write in that period makes the loop pass all
 * writes to the WAL thread, for the same multiple of its duration. A write that was slow only
 * because of preemption does not count. Slow writes thus take at most about 2% of the loop's
 * time. */
enum { SLOW_WRITE_BACKOFF_FACTOR = 100 };

struct wal_op_array {
    struct wal_op *at;
    size_t len, cap;
};

struct wal_result_array {
    struct wal_op_result *at;
    size_t len, cap;
};

struct wal_thread {
    /* Only the event loop's thread uses the fields from here to `watch_until_ns`. */
    struct wal_op_array unsubmitted;
    struct wal_result_array taken_results;
    /* Until this time, the event loop passes even small log writes to the WAL thread,
     * because a write that the loop performed itself was slow. */
    uint64_t no_inline_until_ns;
    /* Until this time, the event loop determines why a write was slow, which costs a system
     * call for each write. */
    uint64_t watch_until_ns;

    /* Both threads use the fields from here to `is_busy`, which `lock` protects. */
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    struct wal_op_array queue;
    struct wal_result_array results;
    bool is_stopping;
    bool is_busy; /* The thread is performing a batch. */

    /* The fields from here on belong to the WAL thread. */
    struct wal_dir dir;
    struct wal_op_array batch;
    struct wal_result_array unreported;

    bool is_low_priority;
    void (*notify)(void *ctx);
    void *ctx;
    pthread_t thread;
};

static void append_wal_ops(struct wal_op_array *v, const struct wal_op *op, size_t n)
{
    if (v->cap - v->len < n) {
        v->cap = (v->cap + n) * 2;
        v->at = realloc_or_exit(v->at, v->cap * sizeof *v->at);
    }
    for (size_t i = 0; i < n; i++)
        v->at[v->len++] = op[i];
}

static void append_wal_results(struct wal_result_array *v, const struct wal_op_result *done,
                               size_t n)
{
    if (v->cap - v->len < n) {
        v->cap = (v->cap + n) * 2;
        v->at = realloc_or_exit(v->at, v->cap * sizeof *v->at);
    }
    for (size_t i = 0; i < n; i++)
        v->at[v->len++] = done[i];
}

static void publish_wal_results(struct wal_thread *t, bool is_last)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    append_wal_results(&t->results, t->unreported.at, t->unreported.len);
    if (is_last) t->is_busy = false;
    check(pthread_mutex_unlock(&t->lock) == 0);
    t->unreported.len = 0;
    t->notify(t->ctx);
}

static struct wal_op_result perform_timed_op(struct wal_thread *t, const struct wal_op *op)
{
    struct wal_op_result done = {.op = op->id, .kind = op->kind};

    const uint64_t begun_ns = clock_monotonic_ns();
    done.error = wal_dir_perform_op(&t->dir, op, &done.n_read);
    done.duration_ns = clock_monotonic_ns() - begun_ns;
    return done;
}

static void perform_wal_batch(struct wal_thread *t)
{
    for (size_t i = 0; i < t->batch.len; i++) {
        const struct wal_op *op = &t->batch.at[i];
        const struct wal_op *next = i + 1 < t->batch.len ? op + 1 : NULL;
        const struct wal_op_result done = perform_timed_op(t, op);
        const bool sync_follows = op->kind == WAL_OP_WRITE && done.error == 0 && next != NULL &&
                                  next->kind == WAL_OP_SYNC;
        append_wal_results(&t->unreported, &done, 1);
        if (!sync_follows) publish_wal_results(t, next == NULL);
    }
    t->batch.len = 0;
}

static void *wal_thread_main(void *arg)
{
    struct wal_thread *t = arg;

    if (t->is_low_priority) thread_lower_priority();
    for (;;) {
        check(pthread_mutex_lock(&t->lock) == 0);
        while (t->queue.len == 0 && !t->is_stopping)
            check(pthread_cond_wait(&t->has_work, &t->lock) == 0);
        const struct wal_op_array batch = t->queue;
        t->queue = t->batch;
        t->batch = batch;
        t->is_busy = batch.len > 0;
        check(pthread_mutex_unlock(&t->lock) == 0);

        if (t->batch.len == 0) return NULL;
        perform_wal_batch(t);
    }
}

static void wal_thread_free(struct wal_thread *t)
{
    check(pthread_cond_destroy(&t->has_work) == 0);
    check(pthread_mutex_destroy(&t->lock) == 0);
    wal_dir_free(&t->dir);
    free(t->unsubmitted.at);
    free(t->taken_results.at);
    free(t->queue.at);
    free(t->results.at);
    free(t->batch.at);
    free(t->unreported.at);
    free(t);
}

struct wal_thread *wal_thread_start(const char *dir, bool is_low_priority,
                                    void (*notify)(void *ctx), void *ctx)
{
    struct wal_thread *t = calloc_or_exit(1, sizeof *t);

    t->is_low_priority = is_low_priority;
    t->notify = notify;
    t->ctx = ctx;
    wal_dir_init(&t->dir, dir);
    check(pthread_mutex_init(&t->lock, NULL) == 0);
    check(pthread_cond_init(&t->has_work, NULL) == 0);
    const int error = pthread_create(&t->thread, NULL, wal_thread_main, t);
    if (error == 0) return t;
    wal_thread_free(t);
    errno = error;
    return NULL;
}

void wal_thread_push(struct wal_thread *t, const struct wal_op *op)
{
    append_wal_ops(&t->unsubmitted, op, 1);
}

void wal_thread_submit(struct wal_thread *t)
{
    if (t->unsubmitted.len == 0) return;
    check(pthread_mutex_lock(&t->lock) == 0);
    append_wal_ops(&t->queue, t->unsubmitted.at, t->unsubmitted.len);
    check(pthread_mutex_unlock(&t->lock) == 0);
    /* Signal after unlocking, or the thread would wake up only to wait for the lock. */
    check(pthread_cond_signal(&t->has_work) == 0);
    t->unsubmitted.len = 0;
}

bool wal_thread_can_write_inline(struct wal_thread *t)
{
    size_t bytes = 0;

    /* On a copy-on-write file system such as btrfs, a write can block on the file's lock while
     * another thread syncs the file. The event loop must not block, so leave all writes to the WAL
     * thread there. */
    if (t->unsubmitted.len == 0 || t->dir.is_copy_on_write) return false;
    for (size_t i = 0; i < t->unsubmitted.len; i++) {
        if (t->unsubmitted.at[i].kind != WAL_OP_WRITE || t->unsubmitted.at[i].releases_space)
            return false;
        bytes += t->unsubmitted.at[i].data.len;
    }
    if (bytes > INLINE_WRITE_BYTES_MAX || clock_monotonic_ns() < t->no_inline_until_ns)
        return false;
    check(pthread_mutex_lock(&t->lock) == 0);
    const bool idle = t->queue.len == 0 && !t->is_busy;
    check(pthread_mutex_unlock(&t->lock) == 0);
    return idle;
}

static struct rusage get_thread_rusage(void)
{
    struct rusage usage = {0};

    (void)getrusage(RUSAGE_THREAD, &usage);
    return usage;
}

/* Returns true if this thread has been preempted since `before`, and has not slept. A long
 * write then shows that the CPUs are busy, not that the disk is slow. Waking the WAL thread
 * for later writes would only add to their load. */
static bool was_only_preempted(const struct rusage *before)
{
    const struct rusage now = get_thread_rusage();

    return now.ru_nivcsw != before->ru_nivcsw && now.ru_nvcsw == before->ru_nvcsw;
}

static struct wal_op_result perform_inline_write(struct wal_thread *t, const struct wal_op *op)
{
    const bool is_watching = clock_monotonic_ns() < t->watch_until_ns;
    const struct rusage before = is_watching ? get_thread_rusage() : (struct rusage){0};
    const struct wal_op_result done = perform_timed_op(t, op);

    if (done.duration_ns <= SLOW_WRITE_NS) return done;
    const uint64_t backoff_ns = SLOW_WRITE_BACKOFF_FACTOR * done.duration_ns;
    t->watch_until_ns = clock_monotonic_ns() + backoff_ns;
    if (is_watching && !was_only_preempted(&before)) {
        t->no_inline_until_ns = t->watch_until_ns;
        t->watch_until_ns += backoff_ns;
    }
    return done;
}

/* Runs on the event loop's thread, but uses fields that belong to the WAL thread. That is
 * safe, because the WAL thread is asleep and only the event loop can wake it. */
void wal_thread_write_inline(struct wal_thread *t)
{
    for (size_t i = 0; i < t->unsubmitted.len; i++) {
        const struct wal_op_result done = perform_inline_write(t, &t->unsubmitted.at[i]);

        check(pthread_mutex_lock(&t->lock) == 0);
        append_wal_results(&t->results, &done, 1);
        check(pthread_mutex_unlock(&t->lock) == 0);
    }
    t->unsubmitted.len = 0;
}

size_t wal_thread_take_results(struct wal_thread *t, const struct wal_op_result **done)
{
    t->taken_results.len = 0;
    check(pthread_mutex_lock(&t->lock) == 0);
    const struct wal_result_array taken = t->results;
    t->results = t->taken_results;
    t->taken_results = taken;
    check(pthread_mutex_unlock(&t->lock) == 0);
    *done = t->taken_results.at;
    return t->taken_results.len;
}

void wal_thread_stop(struct wal_thread *t)
{
    wal_thread_submit(t);
    check(pthread_mutex_lock(&t->lock) == 0);
    t->is_stopping = true;
    check(pthread_cond_signal(&t->has_work) == 0);
    check(pthread_mutex_unlock(&t->lock) == 0);
    check(pthread_join(t->thread, NULL) == 0);
    wal_thread_free(t);
}
