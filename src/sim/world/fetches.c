/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the threads that read records from the disk (store/fetch.h). In a third of the seeds,
 * the storage engine reports random records as not cached. */
#include "sim/world/machine.h"
#include "store/disk/record.h"

enum { MISSES_PER_MILLE = 500, FETCH_MIN_US = 20, FETCH_MAX_US = 400 };

void machine_set_cache_miss_rate(struct machine *m)
{
    const struct world *w = m->world;

    if (w->seed % 3 == 2) kv_memory_set_miss_rate(m->kv, MISSES_PER_MILLE, w->seed + m->index);
}

static void on_fetch_done(void *ctx, uint64_t process, uint64_t tag)
{
    struct machine *m = ctx;

    if (m->process != NULL && m->process->id == process)
        machine_add_input(m, &(struct process_input){.kind = INPUT_FETCH_DONE, .a = tag});
}

void machine_start_fetches(struct machine *m, struct bytes fetches)
{
    struct world *w = m->world;
    struct bytes key;
    uint64_t tag;

    for (struct cursor in = cursor_of(fetches); get_u64(&in, &tag) && get_blob(&in, &key);) {
        const uint64_t us = prng_range(&w->disk_prng, FETCH_MIN_US, FETCH_MAX_US);
        /* Simulate that some fetched records are evicted from the cache before they are used. */
        if (!prng_chance(&w->disk_prng, 50)) kv_memory_fetch(m->kv, key);
        w->report.marks[MARK_fetches]++;
        timeline_schedule(&w->time, w->time.now_ns + us * 1000, on_fetch_done, m, m->process->id,
                          tag);
    }
}
