/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the threads that do the file I/O of the write-ahead log. See
 * wal_thread.h. */
#include "host/disk/wal_thread.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

#include "host/disk/wal_file.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/priority.h"

struct wal_op_array {
    struct wal_op *at;
    size_t len, cap;
};

struct wal_result_array {
    struct wal_op_result *at;
    size_t len, cap;
};

struct wal_thread {
    /* Only the event loop's thread uses the fields from here to `taken_results`. */
    struct wal_op_array unsubmitted;
    struct wal_result_array taken_results;

    /* Both threads use the fields from here to `is_stopping`, which `lock` protects. */
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    struct wal_op_array queue;
    struct wal_result_array results;
    bool is_stopping;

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

static void publish_wal_results(struct wal_thread *t)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    append_wal_results(&t->results, t->unreported.at, t->unreported.len);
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
        if (!sync_follows) publish_wal_results(t);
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
