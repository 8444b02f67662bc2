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
enum { SHORT_BYTES = 16 << 10 };
#define SLOW_NS (1 * NS_PER_MS)
/* After a slow write by the event loop itself, the loop watches its writes for
 * SLOW_REST_TIMES times the duration of that write. If another write is slow meanwhile, and
 * not merely because the loop was preempted, the loop passes all writes to the WAL thread
 * for as long. Slow writes thus take about 2% of the loop's time at most. */
enum { SLOW_REST_TIMES = 100 };

struct ops {
    struct wal_op *at;
    size_t len, cap;
};

struct dones {
    struct wal_thread_done *at;
    size_t len, cap;
};

struct wal_thread {
    /* Only the event loop's thread uses the fields from here to `watch_until_ns`. */
    struct ops pushed;
    struct dones taken;
    /* Until this time, the event loop passes even small log writes to the WAL thread,
     * because a write that the loop performed itself was slow. */
    uint64_t slow_until_ns;
    /* Until this time, the event loop determines why a write was slow, which costs a system
     * call for each write. */
    uint64_t watch_until_ns;

    /* Both threads use the fields from here to `busy`, which `lock` protects. */
    pthread_mutex_t lock;
    pthread_cond_t work;
    struct ops queue;
    struct dones done;
    bool stopping;
    bool busy; /* The thread is performing a batch. */

    /* The fields from here on belong to the WAL thread. */
    struct wal_dir dir;
    struct ops batch;
    struct dones ready;

    bool can_wait;
    void (*notify)(void *ctx);
    void *ctx;
    pthread_t thread;
};

static void ops_put(struct ops *v, const struct wal_op *op, size_t n)
{
    if (v->cap - v->len < n) {
        v->cap = (v->cap + n) * 2;
        v->at = realloc(v->at, v->cap * sizeof *v->at);
        exit_unless_allocated(v->at);
    }
    for (size_t i = 0; i < n; i++)
        v->at[v->len++] = op[i];
}

static void dones_put(struct dones *v, const struct wal_thread_done *done, size_t n)
{
    if (v->cap - v->len < n) {
        v->cap = (v->cap + n) * 2;
        v->at = realloc(v->at, v->cap * sizeof *v->at);
        exit_unless_allocated(v->at);
    }
    for (size_t i = 0; i < n; i++)
        v->at[v->len++] = done[i];
}

static void report(struct wal_thread *t, bool last)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    dones_put(&t->done, t->ready.at, t->ready.len);
    if (last) t->busy = false;
    check(pthread_mutex_unlock(&t->lock) == 0);
    t->ready.len = 0;
    t->notify(t->ctx);
}

static struct wal_thread_done perform(struct wal_thread *t, const struct wal_op *op)
{
    struct wal_thread_done done = {.op = op->id, .kind = op->kind};

    const uint64_t begun_ns = clock_monotonic_ns();
    done.error = wal_dir_perform(&t->dir, op, &done.got);
    done.took_ns = clock_monotonic_ns() - begun_ns;
    return done;
}

static void perform_batch(struct wal_thread *t)
{
    for (size_t i = 0; i < t->batch.len; i++) {
        const struct wal_op *op = &t->batch.at[i];
        const struct wal_op *next = i + 1 < t->batch.len ? op + 1 : NULL;
        const struct wal_thread_done done = perform(t, op);
        const bool sync_follows = op->kind == WAL_OP_WRITE && done.error == 0 && next != NULL &&
                                  next->kind == WAL_OP_SYNC;
        dones_put(&t->ready, &done, 1);
        if (!sync_follows) report(t, next == NULL);
    }
    t->batch.len = 0;
}

static void *run(void *arg)
{
    struct wal_thread *t = arg;

    if (t->can_wait) priority_lower();
    for (;;) {
        check(pthread_mutex_lock(&t->lock) == 0);
        while (t->queue.len == 0 && !t->stopping)
            check(pthread_cond_wait(&t->work, &t->lock) == 0);
        const struct ops batch = t->queue;
        t->queue = t->batch;
        t->batch = batch;
        t->busy = batch.len > 0;
        check(pthread_mutex_unlock(&t->lock) == 0);

        if (t->batch.len == 0) return NULL;
        perform_batch(t);
    }
}

static void free_all(struct wal_thread *t)
{
    check(pthread_cond_destroy(&t->work) == 0);
    check(pthread_mutex_destroy(&t->lock) == 0);
    wal_dir_free(&t->dir);
    free(t->pushed.at);
    free(t->taken.at);
    free(t->queue.at);
    free(t->done.at);
    free(t->batch.at);
    free(t->ready.at);
    free(t);
}

struct wal_thread *wal_thread_start(const char *dir, bool can_wait, void (*notify)(void *ctx),
                                    void *ctx)
{
    struct wal_thread *t = calloc(1, sizeof *t);

    exit_unless_allocated(t);
    t->can_wait = can_wait;
    t->notify = notify;
    t->ctx = ctx;
    wal_dir_init(&t->dir, dir);
    check(pthread_mutex_init(&t->lock, NULL) == 0);
    check(pthread_cond_init(&t->work, NULL) == 0);
    const int error = pthread_create(&t->thread, NULL, run, t);
    if (error == 0) return t;
    free_all(t);
    errno = error;
    return NULL;
}

void wal_thread_push(struct wal_thread *t, const struct wal_op *op)
{
    ops_put(&t->pushed, op, 1);
}

void wal_thread_kick(struct wal_thread *t)
{
    if (t->pushed.len == 0) return;
    check(pthread_mutex_lock(&t->lock) == 0);
    ops_put(&t->queue, t->pushed.at, t->pushed.len);
    check(pthread_mutex_unlock(&t->lock) == 0);
    /* Signal after unlocking, or the thread would wake up only to wait for the lock. */
    check(pthread_cond_signal(&t->work) == 0);
    t->pushed.len = 0;
}

bool wal_thread_is_short(struct wal_thread *t)
{
    size_t bytes = 0;

    /* On a copy-on-write file system such as btrfs (dir.copies), a write can block on the
     * file's lock while another thread syncs the file. The event loop must not block, so
     * leave all writes to the WAL thread there. */
    if (t->pushed.len == 0 || t->dir.copies) return false;
    for (size_t i = 0; i < t->pushed.len; i++) {
        if (t->pushed.at[i].kind != WAL_OP_WRITE) return false;
        bytes += t->pushed.at[i].data.len;
    }
    if (bytes > SHORT_BYTES || clock_monotonic_ns() < t->slow_until_ns) return false;
    check(pthread_mutex_lock(&t->lock) == 0);
    const bool idle = t->queue.len == 0 && !t->busy;
    check(pthread_mutex_unlock(&t->lock) == 0);
    return idle;
}

static struct rusage thread_usage(void)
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
    const struct rusage now = thread_usage();

    return now.ru_nivcsw != before->ru_nivcsw && now.ru_nvcsw == before->ru_nvcsw;
}

static struct wal_thread_done perform_on_loop(struct wal_thread *t, const struct wal_op *op)
{
    const bool watches = clock_monotonic_ns() < t->watch_until_ns;
    const struct rusage before = watches ? thread_usage() : (struct rusage){0};
    const struct wal_thread_done done = perform(t, op);

    if (done.took_ns <= SLOW_NS) return done;
    const uint64_t rest_ns = SLOW_REST_TIMES * done.took_ns;
    t->watch_until_ns = clock_monotonic_ns() + rest_ns;
    if (watches && !was_only_preempted(&before)) {
        t->slow_until_ns = t->watch_until_ns;
        t->watch_until_ns += rest_ns;
    }
    return done;
}

/* Runs on the event loop's thread, but uses fields that belong to the WAL thread. That is
 * safe, because the WAL thread is asleep and only the event loop can wake it. */
void wal_thread_perform(struct wal_thread *t)
{
    for (size_t i = 0; i < t->pushed.len; i++) {
        const struct wal_thread_done done = perform_on_loop(t, &t->pushed.at[i]);

        check(pthread_mutex_lock(&t->lock) == 0);
        dones_put(&t->done, &done, 1);
        check(pthread_mutex_unlock(&t->lock) == 0);
    }
    t->pushed.len = 0;
}

size_t wal_thread_take(struct wal_thread *t, const struct wal_thread_done **done)
{
    t->taken.len = 0;
    check(pthread_mutex_lock(&t->lock) == 0);
    const struct dones taken = t->done;
    t->done = t->taken;
    t->taken = taken;
    check(pthread_mutex_unlock(&t->lock) == 0);
    *done = t->taken.at;
    return t->taken.len;
}

void wal_thread_stop(struct wal_thread *t)
{
    wal_thread_kick(t);
    check(pthread_mutex_lock(&t->lock) == 0);
    t->stopping = true;
    check(pthread_cond_signal(&t->work) == 0);
    check(pthread_mutex_unlock(&t->lock) == 0);
    check(pthread_join(t->thread, NULL) == 0);
    free_all(t);
}
