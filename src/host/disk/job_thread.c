/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the thread that runs checkpoints and other storage jobs. See
 * job_thread.h. */
#include "host/disk/job_thread.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

#include "host/os/allocation.h"
#include "host/os/priority.h"

/* A FIFO queue of jobs. Removal shifts the array. That is cheap, because each shard's
 * store has at most one job, so the queue is short. */
struct job_queue {
    struct job_result *at;
    size_t len, cap;
};

struct job_thread {
    pthread_mutex_t lock; /* Protects both queues and `is_stopping`. */
    pthread_cond_t has_work;
    struct job_queue pending, done;
    bool is_stopping;

    struct job_engine engine;
    void (*notify)(void *ctx);
    void *ctx;
    pthread_t thread;
};

static void job_queue_push(struct job_queue *q, struct job_result v)
{
    if (q->len == q->cap) {
        q->cap = q->cap == 0 ? 16 : q->cap * 2;
        q->at = realloc_or_exit(q->at, q->cap * sizeof *q->at);
    }
    q->at[q->len++] = v;
}

static bool job_queue_pop(struct job_queue *q, struct job_result *v)
{
    if (q->len == 0) return false;
    *v = q->at[0];
    q->len--;
    for (size_t i = 0; i < q->len; i++)
        q->at[i] = q->at[i + 1];
    return true;
}

static void *job_thread_main(void *arg)
{
    struct job_thread *t = arg;
    struct job_result next;

    thread_lower_priority();
    for (;;) {
        check(pthread_mutex_lock(&t->lock) == 0);
        while (t->pending.len == 0 && !t->is_stopping)
            check(pthread_cond_wait(&t->has_work, &t->lock) == 0);
        const bool found = job_queue_pop(&t->pending, &next);
        check(pthread_mutex_unlock(&t->lock) == 0);
        if (!found) return NULL;

        next.error = t->engine.run(t->engine.ctx, next.job);
        check(pthread_mutex_lock(&t->lock) == 0);
        job_queue_push(&t->done, next);
        check(pthread_mutex_unlock(&t->lock) == 0);
        t->notify(t->ctx);
    }
}

static void job_thread_free(struct job_thread *t)
{
    check(pthread_cond_destroy(&t->has_work) == 0);
    check(pthread_mutex_destroy(&t->lock) == 0);
    free(t->pending.at);
    free(t->done.at);
    free(t);
}

struct job_thread *job_thread_start(struct job_engine engine, void (*notify)(void *ctx), void *ctx)
{
    struct job_thread *t = calloc_or_exit(1, sizeof *t);

    t->engine = engine;
    t->notify = notify;
    t->ctx = ctx;
    check(pthread_mutex_init(&t->lock, NULL) == 0);
    check(pthread_cond_init(&t->has_work, NULL) == 0);
    const int error = pthread_create(&t->thread, NULL, job_thread_main, t);
    if (error == 0) return t;
    job_thread_free(t);
    errno = error;
    return NULL;
}

void job_thread_push(struct job_thread *t, struct kv_job *job)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    job_queue_push(&t->pending, (struct job_result){job, 0});
    check(pthread_cond_signal(&t->has_work) == 0);
    check(pthread_mutex_unlock(&t->lock) == 0);
}

bool job_thread_pop_result(struct job_thread *t, struct job_result *done)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    const bool found = job_queue_pop(&t->done, done);
    check(pthread_mutex_unlock(&t->lock) == 0);
    return found;
}

void job_thread_stop(struct job_thread *t)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    t->is_stopping = true;
    check(pthread_cond_signal(&t->has_work) == 0);
    check(pthread_mutex_unlock(&t->lock) == 0);
    check(pthread_join(t->thread, NULL) == 0);
    job_thread_free(t);
}
