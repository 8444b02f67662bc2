/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules the checks and the deletions of an archive. See maintenance.h. */
#include "backup/archive/maintenance.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>

#include "backup/archive/prune.h"
#include "backup/archive/segment_reader.h"
#include "base/minmax.h"
#include "host/os/memory.h"
#include "libclient/job_mode.h"
#include "libclient/report.h"
#include "libclient/retry.h"

enum {
    POLL_MS = 100,
    RETRY_MS = 60000,
    LIST_INTERVAL_MS = 2000,
    READ_INTERVAL_MS = 5000,
    /* Requests and downloads cost money. */
    S3_LIST_INTERVAL_MS = 60000,
    S3_READ_INTERVAL_MS = 6 * 3600 * 1000,
    /* A large generation is read less often, so that the average rate stays below this one. */
    READ_BYTES_PER_MS = 4000,
};

struct maintenance {
    pthread_t thread;
    bool has_thread;
    atomic_bool is_stopping;
    /* These fields belong to the thread. */
    struct mem mem;
    struct object_store_options store;
    struct archive archive;
    bool is_s3;
    uint64_t list_due_ms, read_due_ms, prune_due_ms;
    /* The current generation at the last pruning, and the last time of the oldest one. */
    uint32_t pruned_generation;
    int64_t oldest_retained_ms;
    /* The lock guards the remaining fields. Only the thread changes `damaged_generation`. */
    pthread_mutex_t lock;
    struct maintenance_orders orders;
    uint32_t damaged_generation;
};

/* A store's is_interrupted() has no argument. */
static struct maintenance instance;

static bool is_stopping(void)
{
    return instance.is_stopping;
}

/* ---- checking the current generation ---- */

/* Reads the first `n` segments. Returns false if one of them is damaged. */
static bool are_segments_intact(struct maintenance *m, const struct generation_objects *g, size_t n)
{
    enum segment_read_result result = SEGMENT_READ_END;
    struct segment_reader reader;
    struct segment_record record;
    uint64_t bytes = 0;

    segment_reader_init(&reader, &m->archive, g);
    for (size_t i = 0; i < n && result == SEGMENT_READ_END; i++) {
        segment_reader_seek(&reader, i);
        while ((result = segment_reader_next(&reader, &record)) == SEGMENT_READ_RECORD &&
               !is_stopping())
            bytes += record.effects.len;
    }
    segment_reader_close(&reader);
    /* A failed request to S3 proves nothing, but a restore could not read a failing file either. */
    if (result == SEGMENT_READ_FAILED && m->is_s3) {
        m->read_due_ms = clock_ms() + S3_READ_INTERVAL_MS / 6;
        return true;
    }
    m->read_due_ms = clock_ms() + max_u64(m->is_s3 ? S3_READ_INTERVAL_MS : READ_INTERVAL_MS,
                                          bytes / READ_BYTES_PER_MS);
    return result != SEGMENT_READ_CORRUPT && result != SEGMENT_READ_FAILED;
}

static bool is_generation_intact(struct maintenance *m, const struct maintenance_orders *o)
{
    struct generation_objects g;
    char path[PATH_MAX];
    bool is_intact = true;

    /* The chain of a later writer need not contain this writer's segments. */
    if (archive_list_generation(&m->archive, o->generation, &g) && g.epoch <= o->epoch) {
        is_intact = chain_length(&g) >= o->n_segments;
        if (!is_intact)
            print_problem("%s/segment-%08zu is missing",
                          archive_generation_path(&m->archive, o->generation, path),
                          chain_length(&g) + 1);
        else if (clock_ms() >= m->read_due_ms)
            is_intact = are_segments_intact(m, &g, o->n_segments);
    }
    buf_free(&g.chain);
    return is_intact;
}

static void check_if_due(struct maintenance *m, const struct maintenance_orders *o)
{
    if (o->n_segments == 0 || clock_ms() < m->list_due_ms) return;
    const bool is_intact = is_generation_intact(m, o);

    m->list_due_ms = clock_ms() + (m->is_s3 ? S3_LIST_INTERVAL_MS : LIST_INTERVAL_MS);
    if (is_intact) return;
    pthread_mutex_lock(&m->lock);
    m->damaged_generation = o->generation;
    pthread_mutex_unlock(&m->lock);
}

/* ---- deleting old generations ---- */

/* Applies --keep if a generation has ended, or the oldest one has become old enough. */
static void prune_if_due(struct maintenance *m, const struct maintenance_orders *o)
{
    if (o->oldest_ms <= 0 || clock_ms() < m->prune_due_ms ||
        (o->generation == m->pruned_generation && o->oldest_ms <= m->oldest_retained_ms))
        return;
    const bool is_listed = archive_list(&m->archive);

    m->pruned_generation = o->generation;
    if (is_listed && m->archive.epoch <= o->epoch &&
        archive_prune(&m->archive, o->generation, o->oldest_ms, &m->oldest_retained_ms))
        return;
    if (m->archive.epoch <= o->epoch && !is_stopping())
        print_warning("old full backups cannot be deleted: %s",
                      object_store_error(m->archive.store));
    m->pruned_generation = 0;
    m->prune_due_ms = clock_ms() + RETRY_MS;
}

/* ---- the thread ---- */

static bool open_archive_if_due(struct maintenance *m)
{
    if (m->archive.store != NULL) return true;
    if (clock_ms() < m->list_due_ms) return false;
    if (archive_open(&m->archive, &m->mem, &m->store)) return true;
    archive_close(&m->archive);
    m->list_due_ms = clock_ms() + RETRY_MS;
    return false;
}

static void run_due_tasks(struct maintenance *m)
{
    pthread_mutex_lock(&m->lock);
    const struct maintenance_orders o = m->orders;
    pthread_mutex_unlock(&m->lock);
    if (o.generation == 0 || o.generation == m->damaged_generation || !open_archive_if_due(m))
        return;
    check_if_due(m, &o);
    /* While the current generation is damaged, an older one may have the latest time. */
    if (o.generation != m->damaged_generation) prune_if_due(m, &o);
}

static void *run_thread(void *maintenance)
{
    job_mode_mute_thread();
    for (; !is_stopping(); sleep_ms(POLL_MS))
        run_due_tasks(maintenance);
    return NULL;
}

struct maintenance *maintenance_start(const struct archive *archive)
{
    sigset_t all, before;

    instance = (struct maintenance){
        .mem = memory_malloc_allocator(),
        .store = {archive->location, .key_owner = archive->store, .is_interrupted = is_stopping},
        .is_s3 = object_location_is_s3(archive->location),
        .lock = PTHREAD_MUTEX_INITIALIZER};
    /* Signals must reach the caller's thread. */
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    instance.has_thread = pthread_create(&instance.thread, NULL, run_thread, &instance) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return &instance;
}

bool maintenance_update(struct maintenance *m, const struct maintenance_orders *orders)
{
    pthread_mutex_lock(&m->lock);
    m->orders = *orders;
    const bool is_corrupt = orders->generation != 0 && orders->generation == m->damaged_generation;
    pthread_mutex_unlock(&m->lock);
    if (!m->has_thread) run_due_tasks(m);
    return is_corrupt;
}

void maintenance_stop(struct maintenance *m)
{
    m->is_stopping = true;
    if (m->has_thread) pthread_join(m->thread, NULL);
    if (m->archive.store != NULL) archive_close(&m->archive);
}
