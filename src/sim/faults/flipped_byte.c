/* SPDX-License-Identifier: Apache-2.0 */
/* Changes bytes in the storage engine. See flipped_byte.h. */
#include "sim/faults/flipped_byte.h"

#include <string.h>

#include "shard/corruption.h"
#include "shard/multi/site.h"
#include "shard/repair.h"
#include "sim/faults/lost_disk.h"
#include "sim/workloads/workload.h"
#include "store/disk/record.h"

enum { LOOK_MS = 100 };

struct census {
    uint32_t valid, changed;
    struct engine_key chosen; /* The key of the valid record with the requested number. */
};

bool flipped_byte_is_planned(const struct plan *plan)
{
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (plan->faults[i].kind == FAULT_FLIP_STORED ||
            plan->faults[i].kind == FAULT_CORRUPT_FILE || plan->faults[i].kind == FAULT_LOST_STORE)
            return true;
    return false;
}

bool flipped_byte_explains(const struct world *w, struct bytes text)
{
    return flipped_byte_is_planned(w->plan) && (reply_begins(text, "TRYAGAIN a stored record") ||
                                                reply_begins(text, "CORRUPT a stored record"));
}

/* Counts the records that hold the data of the machine's shards. */
static struct census count_records(const struct machine *m, uint64_t wanted)
{
    const struct kv kv = kv_memory_as_kv(m->kv);
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct census c = {0};
    struct bytes key, value;

    for (bool more = kv.ops->seek(reader, BYTES_OF("D"), &key, &value); more;
         more = kv.ops->next(reader, &key, &value)) {
        const enum kv_check_result result = kv.ops->last_check(reader);
        if (key.at[0] != 'D' && key.at[0] != 'P' && key.at[0] != 'T') continue;
        if (result != KV_VALID)
            c.changed += result != KV_UNCHECKED;
        else if (c.valid++ == wanted)
            engine_key_set(&c.chosen, key);
    }
    kv.ops->reader_close(kv.engine, reader);
    return c;
}

static bool is_repaired(const struct machine *m)
{
    struct shard *s;

    if (m->process == NULL || !m->process->ready || kv_memory_has_corrupt_range(m->kv))
        return false;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
        if (shard_is_corrupt(s)) return false;
    return count_records(m, 0).changed == 0;
}

static void on_look(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct machine *m = ctx;
    struct timeline *time = &m->world->time;

    (void)unused;
    (void)unused_too;
    m->has_flipped_byte = !is_repaired(m);
    if (m->has_flipped_byte)
        timeline_at(time, time->now_ns + LOOK_MS * NS_PER_MS, on_look, m, 0, 0);
}

void flipped_byte_await_repair(struct machine *m)
{
    m->world->report.marks[MARK_flips]++;
    if (!m->has_flipped_byte) on_look(m, 0, 0);
}

void flipped_byte_inject(struct world *w, struct machine *m, uint32_t n)
{
    for (uint32_t valid = count_records(m, 0).valid; n > 0 && valid > 0; n--, valid--) {
        const struct census c = count_records(m, prng_below(&w->faults, valid));
        size_t len;
        uint8_t *stored = kv_memory_raw_record(m->kv, engine_key_bytes(&c.chosen), &len);

        check(stored != NULL);
        const size_t at = prng_below(&w->faults, len);
        stored[at] ^= (uint8_t)prng_range(&w->faults, 1, UINT8_MAX);
        w->report.marks[MARK_flips]++;
        world_log(w, "%s: byte %zu of a '%c' record of %zu bytes changes", m->name, at,
                  c.chosen.at[0], len);
    }
    if (!m->has_flipped_byte) on_look(m, 0, 0);
}

/* Returns whether the replica `s` has writes that each other replica lacks. */
static bool has_sole_copy(struct world *w, const struct shard *s)
{
    const struct version_vector *own = causal_durable_vector(s->site->causal);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *other = world_replica(&w->machines[i], shard_group(s));
        if (other != NULL && other != s &&
            version_vector_covers(causal_logged_vector(other->site->causal), own))
            return false;
    }
    return true;
}

static bool reports_stranded(struct world *w, const struct machine *m)
{
    const struct shard *s = world_replica(m, world_first_group(w));
    const char *problem = s == NULL ? NULL : shard_describe_problem(s);

    if (problem == NULL || strstr(problem, INTEGRITY_STRANDED) == NULL) return false;
    if (!has_sole_copy(w, s))
        world_fail(w, "%s reports writes that no other replica has, but has none (RP5)", m->name);
    return true;
}

bool flipped_byte_replace_stranded(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (!reports_stranded(w, &w->machines[i])) continue;
        world_log(w, "the operator replaces %s, whose replica is stranded", w->machines[i].name);
        lost_disk_replace(w, &w->machines[i]);
        return true;
    }
    return false;
}

bool flipped_byte_all_repaired(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].has_flipped_byte && !w->machines[i].removed) return false;
    return true;
}
