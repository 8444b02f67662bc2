/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the pool of threads that read records. See fetch_threads.h. */
#include "host/engine/fetch_threads.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

#include "base/check.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/memory.h"
#include "host/os/priority.h"
#include "store/disk/record.h"

enum {
    THREADS_MAX = 32,
    STACK_BYTES = 512 << 10,
    /* A read that takes this long has waited for the disk. The reads count as slow until
     * FAST_READS_TO_RECOVER further reads have been fast. */
    SLOW_READ_NS = 60000,
    FAST_READS_TO_RECOVER = 4,
    /* While reads are fast, another thread is woken only if more than this many fetches per awake
     * thread are queued. Results are reported in batches of the same size. */
    FETCHES_PER_BATCH = 64,
};

struct fetch_threads {
    struct fetch_config config;
    struct mem mem;
    struct buf taken; /* The results that fetch_threads_take_results() returned last. */

    pthread_mutex_t lock; /* Protects all following fields, and `mem`. */
    pthread_cond_t has_work;
    struct buf queue, done;
    size_t queue_offset;
    uint64_t n_queued, n_started, n_started_at_push;
    uint32_t n_threads, n_sleeping, n_waking, slow_countdown;
    bool is_notified, is_stopping;
    pthread_t threads[THREADS_MAX];
};

static void *fetch_thread_main(void *arg);

static int start_fetch_thread(struct fetch_threads *t)
{
    pthread_attr_t attributes;

    check(pthread_attr_init(&attributes) == 0);
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES);
    const int error = pthread_create(&t->threads[t->n_threads], &attributes, fetch_thread_main, t);
    check(pthread_attr_destroy(&attributes) == 0);
    t->n_threads += error == 0;
    t->n_waking += error == 0;
    return error;
}

/* Wakes or starts one more thread if the queue needs it. The woken thread calls this function too,
 * so the pool grows one thread at a time. */
static void wake_thread_if_needed(struct fetch_threads *t, bool is_stalled)
{
    const uint32_t awake = t->n_threads - t->n_sleeping;

    if (t->n_queued == 0 || t->n_waking > 0 || t->is_stopping) return;
    if (t->slow_countdown == 0 && !is_stalled && t->n_queued <= (uint64_t)awake * FETCHES_PER_BATCH)
        return;
    if (t->n_sleeping > 0) {
        t->n_waking++;
        check(pthread_cond_signal(&t->has_work) == 0);
    } else if (t->n_threads < THREADS_MAX) {
        (void)start_fetch_thread(t);
    }
}

static uint64_t dequeue_fetch(struct fetch_threads *t, struct engine_key *key)
{
    struct cursor in = cursor_of(
        (struct bytes){t->queue.at + t->queue_offset, t->queue.len - t->queue_offset});
    struct bytes bytes;
    uint64_t tag;

    check(get_u64(&in, &tag) && get_blob(&in, &bytes));
    engine_key_set(key, bytes);
    t->queue_offset = t->queue.len - cursor_remaining(&in);
    if (t->queue_offset >= t->queue.len / 2) {
        buf_remove_prefix(&t->queue, t->queue_offset);
        t->queue_offset = 0;
    }
    t->n_queued--;
    t->n_started++;
    return tag;
}

/* Runs the next fetch. The caller holds the lock, which is released meanwhile. */
static void run_next_fetch(struct fetch_threads *t)
{
    struct engine_key key;
    const uint64_t tag = dequeue_fetch(t, &key);

    wake_thread_if_needed(t, false);
    check(pthread_mutex_unlock(&t->lock) == 0);
    const uint64_t start_ns = clock_monotonic_ns();
    t->config.fetch(t->config.engine, engine_key_bytes(&key),
                    (enum kv_fetch_kind)(tag & KV_FETCH_KIND_MASK));
    const bool is_slow = clock_monotonic_ns() - start_ns >= SLOW_READ_NS;
    check(pthread_mutex_lock(&t->lock) == 0);
    t->slow_countdown = is_slow ? FAST_READS_TO_RECOVER
                                : t->slow_countdown - (t->slow_countdown > 0);
    buf_put_u64(&t->done, tag);
    if (t->is_notified ||
        (t->slow_countdown == 0 && t->n_queued > 0 && t->done.len < FETCHES_PER_BATCH * sizeof tag))
        return;
    t->is_notified = true;
    check(pthread_mutex_unlock(&t->lock) == 0);
    t->config.notify(t->config.ctx);
    check(pthread_mutex_lock(&t->lock) == 0);
}

static void *fetch_thread_main(void *arg)
{
    struct fetch_threads *t = arg;

    thread_avoid_preempting();
    check(pthread_mutex_lock(&t->lock) == 0);
    while (!t->is_stopping) {
        if (t->n_waking > 0) t->n_waking--;
        while (t->n_queued > 0 && !t->is_stopping)
            run_next_fetch(t);
        t->n_sleeping++;
        if (!t->is_stopping) check(pthread_cond_wait(&t->has_work, &t->lock) == 0);
        t->n_sleeping--;
    }
    check(pthread_mutex_unlock(&t->lock) == 0);
    return NULL;
}

struct fetch_threads *fetch_threads_start(struct fetch_config config)
{
    struct fetch_threads *t = malloc_or_exit(sizeof *t);

    *t = (struct fetch_threads){.config = config, .mem = memory_malloc_allocator()};
    t->queue = t->done = t->taken = buf_new(&t->mem);
    check(pthread_mutex_init(&t->lock, NULL) == 0);
    check(pthread_cond_init(&t->has_work, NULL) == 0);
    check(pthread_mutex_lock(&t->lock) == 0);
    const int error = start_fetch_thread(t);
    check(pthread_mutex_unlock(&t->lock) == 0);
    if (error == 0) return t;
    fetch_threads_stop(t);
    errno = error;
    return NULL;
}

void fetch_threads_push(struct fetch_threads *t, struct bytes fetches)
{
    struct bytes key;
    uint64_t tag, n = 0;

    for (struct cursor in = cursor_of(fetches); get_u64(&in, &tag) && get_blob(&in, &key);)
        n++;
    check(pthread_mutex_lock(&t->lock) == 0);
    /* If no fetch has started since the last push, the running fetches may be stuck on the disk. */
    const bool is_stalled = t->n_started == t->n_started_at_push;
    t->n_started_at_push = t->n_started;
    buf_put(&t->queue, fetches.at, fetches.len);
    t->n_queued += n;
    wake_thread_if_needed(t, is_stalled);
    check(pthread_mutex_unlock(&t->lock) == 0);
}

struct bytes fetch_threads_take_results(struct fetch_threads *t)
{
    const struct buf empty = {t->taken.at, 0, t->taken.cap, &t->mem};

    check(pthread_mutex_lock(&t->lock) == 0);
    t->taken = t->done;
    t->done = empty;
    t->is_notified = false;
    check(pthread_mutex_unlock(&t->lock) == 0);
    return buf_bytes(&t->taken);
}

void fetch_threads_stop(struct fetch_threads *t)
{
    check(pthread_mutex_lock(&t->lock) == 0);
    t->is_stopping = true;
    check(pthread_cond_broadcast(&t->has_work) == 0);
    check(pthread_mutex_unlock(&t->lock) == 0);
    for (uint32_t i = 0; i < t->n_threads; i++)
        check(pthread_join(t->threads[i], NULL) == 0);
    check(pthread_cond_destroy(&t->has_work) == 0);
    check(pthread_mutex_destroy(&t->lock) == 0);
    buf_free(&t->queue);
    buf_free(&t->done);
    buf_free(&t->taken);
    free(t);
}
