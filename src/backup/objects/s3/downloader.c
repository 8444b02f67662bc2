/* SPDX-License-Identifier: Apache-2.0 */
/* The threads and the table of concurrent downloads. See downloader.h. */
#include "backup/objects/s3/downloader.h"

#include <pthread.h>

#include "host/os/memory.h"
#include "host/os/priority.h"
#include "libclient/job_mode.h"

enum { THREADS = 8 };

enum download_state { UNUSED, QUEUED, RUNNING, SUCCEEDED, FAILED };

/* While a download is RUNNING, its thread owns `mem`, `data`, and the fields of `range` that
 * s3_range_download() sets. */
struct download {
    enum download_state state;
    uint64_t number; /* Downloads start in the order of their requests. */
    struct s3_range range;
    struct mem mem;
    struct buf data;
};

struct download_thread {
    struct downloader *downloader;
    pthread_t id;
    struct s3_client client;
};

struct downloader {
    struct mem *mem;
    struct download_thread threads[THREADS];
    uint32_t n_threads;
    /* The lock guards the remaining fields. */
    pthread_mutex_t lock;
    pthread_cond_t queued, finished;
    struct download downloads[DOWNLOADER_RANGES_MAX];
    uint64_t n_requests;
};

/* Returns the download with this state that was requested first, or NULL. */
static struct download *find_oldest(struct downloader *d, enum download_state state)
{
    struct download *oldest = NULL;

    for (struct download *at = d->downloads; at < d->downloads + DOWNLOADER_RANGES_MAX; at++)
        if (at->state == state && (oldest == NULL || at->number < oldest->number)) oldest = at;
    return oldest;
}

static struct download *find_range(struct downloader *d, const struct s3_range *r)
{
    for (struct download *at = d->downloads; at < d->downloads + DOWNLOADER_RANGES_MAX; at++)
        if (at->state != UNUSED && s3_range_equal(&at->range, r)) return at;
    return NULL;
}

static void *run_thread(void *thread)
{
    struct download_thread *t = thread;
    struct downloader *d = t->downloader;

    job_mode_mute_thread();
    pthread_mutex_lock(&d->lock);
    while (!t->client.is_stopping) {
        struct download *next = find_oldest(d, QUEUED);
        if (next == NULL) {
            pthread_cond_wait(&d->queued, &d->lock);
            continue;
        }
        next->state = RUNNING;
        pthread_mutex_unlock(&d->lock);
        const bool ok = s3_range_download(&t->client, &next->range, &next->data) == OBJECT_OK;
        pthread_mutex_lock(&d->lock);
        next->state = ok ? SUCCEEDED : FAILED;
        pthread_cond_signal(&d->finished);
    }
    pthread_mutex_unlock(&d->lock);
    return NULL;
}

static bool start_thread(struct downloader *d, struct download_thread *t,
                         const struct s3_client *model)
{
    const bool has_client = s3_client_init(&t->client, model->config, &model->credentials, 0,
                                           model->is_interrupted);

    t->downloader = d;
    t->client.has_reached_server = true;
    if (has_client && thread_create_without_signals(&t->id, run_thread, t) == 0) return true;
    s3_client_free(&t->client);
    return false;
}

struct downloader *downloader_start(struct mem *mem, const struct s3_client *model)
{
    struct downloader *d = mem_alloc_zeroed(mem, sizeof *d);

    d->mem = mem;
    pthread_mutex_init(&d->lock, NULL);
    pthread_cond_init(&d->queued, NULL);
    pthread_cond_init(&d->finished, NULL);
    while (d->n_threads < THREADS && start_thread(d, &d->threads[d->n_threads], model))
        d->n_threads++;
    return d;
}

void downloader_stop(struct downloader *d)
{
    pthread_mutex_lock(&d->lock);
    for (uint32_t i = 0; i < d->n_threads; i++)
        d->threads[i].client.is_stopping = true;
    pthread_cond_broadcast(&d->queued);
    pthread_mutex_unlock(&d->lock);
    for (uint32_t i = 0; i < d->n_threads; i++) {
        pthread_join(d->threads[i].id, NULL);
        s3_client_free(&d->threads[i].client);
    }
    for (size_t i = 0; i < DOWNLOADER_RANGES_MAX; i++)
        buf_free(&d->downloads[i].data);
    pthread_cond_destroy(&d->queued);
    pthread_cond_destroy(&d->finished);
    pthread_mutex_destroy(&d->lock);
    mem_free(d->mem, d, sizeof *d);
}

void downloader_request(struct downloader *d, const struct s3_range *r)
{
    pthread_mutex_lock(&d->lock);
    struct download *unused = find_oldest(d, UNUSED);
    if (d->n_threads > 0 && unused != NULL && find_range(d, r) == NULL) {
        *unused = (struct download){QUEUED, d->n_requests++, *r, memory_malloc_allocator(),
                                    buf_new(&unused->mem)};
        pthread_cond_signal(&d->queued);
    }
    pthread_mutex_unlock(&d->lock);
}

bool downloader_take(struct downloader *d, struct s3_range *r, struct buf *out)
{
    pthread_mutex_lock(&d->lock);
    struct download *found = find_range(d, r);
    while (found != NULL && (found->state == QUEUED || found->state == RUNNING))
        pthread_cond_wait(&d->finished, &d->lock);
    const bool ok = found != NULL && found->state == SUCCEEDED;
    if (found != NULL) found->state = UNUSED;
    pthread_mutex_unlock(&d->lock);
    if (!ok) return false;
    *r = found->range;
    buf_put(out, found->data.at, found->data.len);
    buf_free(&found->data);
    return true;
}
