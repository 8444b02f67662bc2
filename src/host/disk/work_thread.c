/* SPDX-License-Identifier: Apache-2.0 */
/* Implements a thread with a queue of requests and a queue of results. See work_thread.h. */
#include "host/disk/work_thread.h"

#include <errno.h>
#include <pthread.h>

#include "base/buf.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "host/os/priority.h"

enum work_array {
    /* Only the event loop's thread uses these two arrays. */
    UNSUBMITTED,
    TAKEN_RESULTS,
    /* `lock` protects these two arrays. */
    SUBMITTED,
    RESULTS,
    /* Only the work thread uses this array. */
    BATCH,
    N_ARRAYS,
};

struct work_thread {
    struct work_config config;
    struct buf arrays[N_ARRAYS];
    /* An allocator is not thread-safe, so each buffer has its own, which follows it in a swap. */
    struct mem allocators[N_ARRAYS];
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    bool is_stopping; /* `lock` protects this field. */
    pthread_t thread;
};

/* Moves the contents of the array `from` to `to`, and leaves `from` empty. */
static struct bytes take_array(struct work_thread *t, enum work_array from, enum work_array to)
{
    const struct buf taken = t->arrays[from];

    t->arrays[from] = t->arrays[to];
    t->arrays[from].len = 0;
    t->arrays[to] = taken;
    return buf_bytes(&taken);
}

static void *work_thread_main(void *arg)
{
    struct work_thread *t = arg;

    if (t->config.is_low_priority) thread_lower_priority();
    for (;;) {
        check(pthread_mutex_lock(&t->lock) == 0);
        while (t->arrays[SUBMITTED].len == 0 && !t->is_stopping)
            check(pthread_cond_wait(&t->has_work, &t->lock) == 0);
        const struct bytes requests = take_array(t, SUBMITTED, BATCH);
        check(pthread_mutex_unlock(&t->lock) == 0);
        if (requests.len == 0) return NULL;
        t->config.perform(t->config.state, requests, t);
    }
}

void work_thread_report(struct work_thread *t, const void *results, size_t size)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    buf_put(&t->arrays[RESULTS], results, size);
    check(pthread_mutex_unlock(&t->lock) == 0);
    t->config.notify(t->config.ctx);
}

static void work_thread_free(struct work_thread *t)
{
    check(pthread_cond_destroy(&t->has_work) == 0);
    check(pthread_mutex_destroy(&t->lock) == 0);
    for (size_t i = 0; i < N_ARRAYS; i++)
        buf_free(&t->arrays[i]);
    free(t);
}

struct work_thread *work_thread_start(struct work_config config)
{
    struct work_thread *t = calloc_or_exit(1, sizeof *t);

    t->config = config;
    for (size_t i = 0; i < N_ARRAYS; i++) {
        t->allocators[i] = memory_malloc_allocator();
        t->arrays[i] = buf_new(&t->allocators[i]);
    }
    check(pthread_mutex_init(&t->lock, NULL) == 0);
    check(pthread_cond_init(&t->has_work, NULL) == 0);
    const int error = pthread_create(&t->thread, NULL, work_thread_main, t);
    if (error == 0) return t;
    work_thread_free(t);
    errno = error;
    return NULL;
}

void work_thread_push(struct work_thread *t, const void *request, size_t size)
{
    buf_put(&t->arrays[UNSUBMITTED], request, size);
}

void work_thread_submit(struct work_thread *t)
{
    struct buf *unsubmitted = &t->arrays[UNSUBMITTED];

    if (unsubmitted->len == 0) return;
    check(pthread_mutex_lock(&t->lock) == 0);
    buf_put(&t->arrays[SUBMITTED], unsubmitted->at, unsubmitted->len);
    check(pthread_mutex_unlock(&t->lock) == 0);
    /* Signal after unlocking, or the thread would wake up only to wait for the lock. */
    check(pthread_cond_signal(&t->has_work) == 0);
    unsubmitted->len = 0;
}

struct bytes work_thread_take_results(struct work_thread *t)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    const struct bytes results = take_array(t, RESULTS, TAKEN_RESULTS);
    check(pthread_mutex_unlock(&t->lock) == 0);
    return results;
}

void work_thread_stop(struct work_thread *t)
{
    if (t == NULL) return;
    work_thread_submit(t);
    check(pthread_mutex_lock(&t->lock) == 0);
    t->is_stopping = true;
    check(pthread_cond_signal(&t->has_work) == 0);
    check(pthread_mutex_unlock(&t->lock) == 0);
    check(pthread_join(t->thread, NULL) == 0);
    work_thread_free(t);
}
