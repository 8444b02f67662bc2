/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules the checks and the deletions of an archive. See maintenance.h. */
#include "backup/archive/follow/maintenance.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

#include "backup/archive/follow/prune.h"
#include "backup/archive/read/extract.h"
#include "backup/archive/verify/verification.h"
#include "base/minmax.h"
#include "host/os/memory.h"
#include "host/os/priority.h"
#include "libclient/job_mode.h"
#include "libclient/report.h"
#include "libclient/retry.h"

enum {
    POLL_MS = 100,
    RETRY_MS = 60000,
    LIST_INTERVAL_MS = 2000,
    S3_LIST_INTERVAL_MS = 60000, /* Requests cost money. */
    /* The delay after an undecided verification doubles from this one up to --verify-every. */
    VERIFY_RETRY_MS = 1000,
    UNDECIDED_QUIET = 2, /* No warning is printed for this many in a row. */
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
    uint64_t list_due_ms, prune_due_ms;
    /* The current generation at the last pruning, and the last time of the oldest one. */
    uint32_t pruned_generation;
    int64_t oldest_retained_ms;
    struct archive_options options;
    int64_t earlier_verified_ms;
    /* The schedule for verifying one generation. */
    struct {
        uint32_t generation, n_undecided;
        uint64_t epoch, due_ms, read_due_ms;
        struct suspects suspects;
    } verifying;
    /* The lock guards the remaining fields. Only the thread changes `findings`. */
    pthread_mutex_t lock;
    struct maintenance_orders orders;
    struct maintenance_findings findings;
};

/* A store's is_interrupted() has no argument. */
static struct maintenance instance;

static bool is_stopping(void)
{
    return instance.is_stopping;
}

static struct maintenance_orders get_orders(struct maintenance *m)
{
    pthread_mutex_lock(&m->lock);
    const struct maintenance_orders o = m->orders;
    pthread_mutex_unlock(&m->lock);
    return o;
}

static void publish_findings(struct maintenance *m, int64_t verified_ms, uint32_t bad_generation,
                             const char *part)
{
    pthread_mutex_lock(&m->lock);
    m->findings = (struct maintenance_findings){verified_ms, bad_generation, ""};
    snprintf(m->findings.part, sizeof m->findings.part, "%.*s", (int)sizeof m->findings.part - 1,
             part);
    pthread_mutex_unlock(&m->lock);
}

/* ---- finding missing segments ---- */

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
    }
    buf_free(&g.chain);
    return is_intact;
}

static void check_if_due(struct maintenance *m, const struct maintenance_orders *o)
{
    if (o->n_segments == 0 || clock_ms() < m->list_due_ms) return;
    const bool is_intact = is_generation_intact(m, o);

    m->list_due_ms = clock_ms() + (m->is_s3 ? S3_LIST_INTERVAL_MS : LIST_INTERVAL_MS);
    if (!is_intact) publish_findings(m, 0, o->generation, "");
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

static bool open_archive_if_due(struct maintenance *m)
{
    if (m->archive.store != NULL) return true;
    if (clock_ms() < m->list_due_ms) return false;
    if (archive_open(&m->archive, &m->mem, &m->store)) return true;
    archive_close(&m->archive);
    m->list_due_ms = clock_ms() + RETRY_MS;
    return false;
}

/* Runs the tasks other than a verification. Returns whether the generation needs verifications. */
static bool run_short_tasks(struct maintenance *m, const struct maintenance_orders *o)
{
    if (o->generation == 0 || o->generation == m->findings.bad_generation ||
        !open_archive_if_due(m))
        return false;
    check_if_due(m, o);
    /* While the current generation is damaged, an older one may have the latest time. */
    if (o->generation == m->findings.bad_generation) return false;
    prune_if_due(m, o);
    return o->durable.to_ms != 0 && m->options.verify.every_ms != 0;
}

/* ---- verifying ---- */

static bool continues_verification(void *maintenance, struct pacer *pacer)
{
    struct maintenance *m = maintenance;
    const struct maintenance_orders o = get_orders(m);

    pacer->durable = o.durable;
    pacer->lacks_writes = o.lacks_writes;
    return !is_stopping() && run_short_tasks(m, &o) && o.generation == m->verifying.generation &&
           o.epoch == m->verifying.epoch;
}

/* A new generation is due immediately. One that an earlier process has verified keeps its time. */
static void schedule_generation(struct maintenance *m, const struct maintenance_orders *o)
{
    const uint64_t age_ms = (uint64_t)(o->durable.to_ms - m->earlier_verified_ms);

    memset(&m->verifying, 0, sizeof m->verifying);
    m->verifying.generation = o->generation;
    if (span_contains(o->durable, m->earlier_verified_ms) && age_ms < m->options.verify.every_ms)
        m->verifying.due_ms = clock_ms() + m->options.verify.every_ms - age_ms;
    m->earlier_verified_ms = 0;
}

static void schedule_retry(struct maintenance *m, const struct verification *v)
{
    const uint32_t n = v->is_incomplete ? UINT32_MAX : m->verifying.n_undecided++;

    m->verifying.due_ms = clock_ms() + min_u64((uint64_t)VERIFY_RETRY_MS << min_u64(n, 32),
                                               m->options.verify.every_ms);
    if (n >= UNDECIDED_QUIET)
        print_warning("full backup %u is not verified: %s", v->generation, v->text);
}

static void verify_if_due(struct maintenance *m, const struct maintenance_orders *o)
{
    if (o->generation != m->verifying.generation) schedule_generation(m, o);
    if (clock_ms() < m->verifying.due_ms) return;
    const uint64_t next_ms = clock_ms() + m->options.verify.every_ms;
    struct archive_options options = m->options;
    struct verification v = {
        &m->mem,
        &options,
        &m->store,
        o->generation,
        o->epoch,
        .pacer = {options.verify.bytes_per_s, continues_verification, .context = m},
        .must_read = clock_ms() >= m->verifying.read_due_ms,
        .suspects = &m->verifying.suspects};

    options.target = &o->target;
    m->verifying.epoch = o->epoch;
    const enum verification_result result = verification_run(&v);
    if (v.pacer.is_cancelled) return;
    if (v.has_read) m->verifying.read_due_ms = next_ms;
    switch (result) {
    case VERIFICATION_UNDECIDED: schedule_retry(m, &v); return;
    case VERIFICATION_CORRUPT: publish_findings(m, 0, o->generation, ""); return;
    case VERIFICATION_DIFFERENT: publish_findings(m, 0, o->generation, v.text); return;
    case VERIFICATION_EQUAL: break;
    }
    printf("full backup %u: verified; %s\n", o->generation, v.text);
    publish_findings(m, v.began_ms, 0, "");
    m->verifying.due_ms = next_ms;
    m->verifying.n_undecided = 0;
}

/* ---- the thread ---- */

static void *run_thread(void *maintenance)
{
    job_mode_mute_thread();
    extract_remove_stale_temp_dirs(extract_work_dir(NULL));
    for (; !is_stopping(); sleep_ms(POLL_MS)) {
        const struct maintenance_orders o = get_orders(maintenance);
        if (run_short_tasks(maintenance, &o)) verify_if_due(maintenance, &o);
    }
    return NULL;
}

struct maintenance *maintenance_start(const struct archive *archive,
                                      const struct archive_options *options, int64_t verified_ms)
{
    instance = (struct maintenance){
        .mem = memory_malloc_allocator(),
        .store = {archive->location, .key_owner = archive->store, .is_interrupted = is_stopping},
        .is_s3 = object_location_is_s3(archive->location),
        .options = *options,
        .earlier_verified_ms = verified_ms,
        .lock = PTHREAD_MUTEX_INITIALIZER};
    instance.has_thread = thread_create_without_signals(&instance.thread, run_thread, &instance) ==
                          0;
    return &instance;
}

struct maintenance_findings maintenance_update(struct maintenance *m,
                                               const struct maintenance_orders *orders)
{
    pthread_mutex_lock(&m->lock);
    m->orders = *orders;
    const struct maintenance_findings findings = m->findings;
    pthread_mutex_unlock(&m->lock);
    if (!m->has_thread) (void)run_short_tasks(m, orders);
    return findings;
}

void maintenance_stop(struct maintenance *m)
{
    m->is_stopping = true;
    if (m->has_thread) pthread_join(m->thread, NULL);
    if (m->archive.store != NULL) archive_close(&m->archive);
}
