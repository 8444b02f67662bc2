/* SPDX-License-Identifier: Apache-2.0 */
/* Changes bytes in the storage engine. See flipped_byte.h. */
#include "sim/faults/flipped_byte.h"

#include <string.h>

#include "shard/multi/site.h"
#include "shard/replica/corruption.h"
#include "shard/replica/repair.h"
#include "sim/exemption.h"
#include "sim/faults/lost_disk.h"
#include "sim/workloads/workload.h"
#include "store/disk/record.h"

enum { POLL_INTERVAL_MS = 100 };

struct record_counts {
    uint32_t n_valid, n_corrupt;
    struct engine_key wanted_key; /* The key of the valid record at `wanted_index`. */
};

bool flipped_byte_is_planned(const struct plan *plan)
{
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (plan->faults[i].kind == FAULT_CORRUPT_RECORD ||
            plan->faults[i].kind == FAULT_CORRUPT_FILE || plan->faults[i].kind == FAULT_LOST_STORE)
            return true;
    return false;
}

bool flipped_byte_was_injected(const struct world *w)
{
    return flipped_byte_is_planned(w->plan) && w->report.marks[MARK_bit_flips] > 0;
}

bool flipped_byte_explains_backup_error(const struct world *w, struct bytes text)
{
    return EXEMPT(corrupt_reply, flipped_byte_was_injected(w)) &&
           (bytes_start_with(text, "TRYAGAIN a stored record") ||
            bytes_start_with(text, "CORRUPT a stored record"));
}

/* Counts the records that hold the data of the machine's shards. */
static struct record_counts count_records(const struct machine *m, uint64_t wanted_index)
{
    const struct kv kv = kv_memory_as_kv(m->kv);
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct record_counts c = {0};
    struct bytes key, value;

    for (bool more = kv.ops->seek_in(reader, BYTES_OF("D"), 0, &key, &value); more;
         more = kv.ops->next(reader, &key, &value)) {
        const enum kv_check_result result = kv.ops->last_check(reader);
        if (key.at[0] != 'D' && key.at[0] != 'P' && key.at[0] != 'T') continue;
        if (result != KV_VALID)
            c.n_corrupt += result != KV_UNCHECKED;
        else if (c.n_valid++ == wanted_index)
            engine_key_set(&c.wanted_key, key);
    }
    kv.ops->reader_close(kv.engine, reader);
    return c;
}

static bool is_repaired(const struct machine *m)
{
    struct shard *s;

    if (m->process == NULL || !m->process->is_ready || kv_memory_has_corrupt_range(m->kv))
        return false;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
        if (shard_is_corrupt(s)) return false;
    return count_records(m, 0).n_corrupt == 0;
}

static void on_repair_poll_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct machine *m = ctx;
    struct timeline *time = &m->world->time;

    (void)unused;
    (void)unused_too;
    m->has_flipped_byte = !is_repaired(m);
    if (m->has_flipped_byte)
        timeline_schedule(time, time->now_ns + POLL_INTERVAL_MS * NS_PER_MS, on_repair_poll_timer,
                          m, 0, 0);
}

void flipped_byte_track_repair(struct machine *m)
{
    m->world->report.marks[MARK_bit_flips]++;
    if (!m->has_flipped_byte) on_repair_poll_timer(m, 0, 0);
}

void flipped_byte_inject(struct world *w, struct machine *m, uint32_t n)
{
    for (uint32_t n_valid = count_records(m, 0).n_valid; n > 0 && n_valid > 0; n--, n_valid--) {
        const struct record_counts c = count_records(m, prng_below(&w->fault_prng, n_valid));
        size_t len;
        uint8_t *stored = kv_memory_raw_record(m->kv, engine_key_bytes(&c.wanted_key), &len);

        check(stored != NULL);
        const size_t at = prng_below(&w->fault_prng, len);
        stored[at] ^= (uint8_t)prng_range(&w->fault_prng, 1, UINT8_MAX);
        w->report.marks[MARK_bit_flips]++;
        world_log(w, "%s: byte %zu of a '%c' record of %zu bytes changes", m->name, at,
                  c.wanted_key.at[0], len);
    }
    if (!m->has_flipped_byte) on_repair_poll_timer(m, 0, 0);
}

/* Returns whether every other replica is missing some write of the replica `s`. */
static bool has_unreplicated_writes(struct world *w, const struct shard *s)
{
    const struct version_vector *own = causal_durable_vector(s->site->causal);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *other = machine_find_replica(&w->machines[i], shard_group(s));
        if (other != NULL && other != s &&
            version_vector_covers(causal_logged_vector(other->site->causal), own))
            return false;
    }
    return true;
}

static bool is_reported_as_stranded(struct world *w, const struct machine *m, const struct shard *s)
{
    const char *problem = shard_describe_problem(s);

    if (problem == NULL || strstr(problem, INTEGRITY_STRANDED) == NULL) return false;
    if (s->site == NULL) world_fail(w, "%s is stranded although it has a successor (RP5)", m->name);
    if (!has_unreplicated_writes(w, s))
        world_fail(w, "%s reports writes that no other replica has, but has none (RP5)", m->name);
    return true;
}

static bool reports_stranded_replica(struct world *w, const struct machine *m)
{
    const struct shard *s;

    for (uint32_t at = 0; m->process != NULL && (s = server_next_replica(m->process->server, &at));)
        if (is_reported_as_stranded(w, m, s)) return true;
    return false;
}

bool flipped_byte_replace_stranded_server(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (!reports_stranded_replica(w, &w->machines[i])) continue;
        world_log(w, "the operator replaces %s, whose replica is stranded", w->machines[i].name);
        lost_disk_wipe_and_rejoin(w, &w->machines[i]);
        return true;
    }
    return false;
}

bool flipped_byte_all_repaired(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].has_flipped_byte && !w->machines[i].is_removed) return false;
    return true;
}
