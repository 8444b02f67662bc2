/* SPDX-License-Identifier: Apache-2.0 */
/* Destroys parts of the storage engine, and salvages the rest. See corrupt_file.h. */
#include "sim/faults/corrupt_file.h"

#include "context/context.h"
#include "shard/shard_state.h"
#include "sim/checkers/multi/sites.h"
#include "sim/faults/flipped_byte.h"
#include "store/disk/record.h"
#include "store/salvage/engine_copy.h"

enum { COPY_STEP_BYTES = 2000, RANGE_RECORDS_MAX = 20 };

/* Returns the number of data records, and sets *key to the key of the record at `wanted_index`. */
static uint64_t count_and_find_record(struct kv kv, uint64_t wanted_index, struct engine_key *key)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes current_key, value;
    uint64_t n = 0;

    for (bool more = kv.ops->seek_in(reader, BYTES_OF("D"), 0, &current_key, &value); more;
         more = kv.ops->next(reader, &current_key, &value))
        if (!kv_is_control_key(current_key) && n++ <= wanted_index)
            engine_key_set(key, current_key);
    kv.ops->reader_close(kv.engine, reader);
    return n;
}

/* Returns whether another replica could take over from `s`, the replica on machine `m`, with the
 * entries in the write-ahead log of `m`. */
static bool has_successor(struct world *w, const struct machine *m, const struct shard *s)
{
    const struct log_index first = wal_first_index(m->process->server->wal, shard_group(s));
    const uint64_t needed = first.v != 0 ? first.v - 1 : shard_raft_status(s).last.v;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *other = machine_find_replica(&w->machines[i], shard_group(s));
        if (other != NULL && other != s && shard_raft_status(other).durable.v >= needed &&
            store_checkpoint_base(other->store).index.v != 0)
            return true;
    }
    return false;
}

/* Returns whether the cluster could repair the store of `m` without an operator. */
static bool is_repairable(struct world *w, const struct machine *m)
{
    struct shard *s;

    if ((w->plan->traits & PLAN_CORRUPT_ONE) != 0) return true;
    if (m->process == NULL || !m->process->is_ready) return false;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (i != m->index && w->machines[i].has_flipped_byte) return false;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
        if (!has_successor(w, m, s)) return false;
    return true;
}

void corrupt_file_inject(struct world *w, struct machine *m)
{
    const struct kv kv = kv_memory_as_kv(m->kv);
    struct engine_key from = {.len = 0}, to = {.len = 0};

    if (kv_memory_has_corrupt_range(m->kv) || !is_repairable(w, m)) return;
    const uint64_t n = count_and_find_record(kv, 0, &from);
    if (n == 0) return;
    const uint64_t first = prng_below(&w->fault_prng, n);
    (void)count_and_find_record(kv, first, &from);
    (void)count_and_find_record(kv, first + prng_below(&w->fault_prng, RANGE_RECORDS_MAX), &to);
    kv_memory_corrupt_range(m->kv, engine_key_bytes(&from), engine_key_bytes(&to));
    world_log(w, "%s: the records from %c%u to %c%u become unreadable", m->name, from.at[0],
              load_u32be(from.at + 1), to.at[0], load_u32be(to.at + 1));
    flipped_byte_track_repair(m);
}

static int run_engine_job(void *engine, struct kv_job *job)
{
    return kv_memory_run_job(engine, job, 0);
}

static struct engine_copy prepare_copy_to_new_engine(struct world *w, const struct machine *m)
{
    return (struct engine_copy){.from = kv_memory_as_kv(m->kv),
                                .to = kv_memory_as_kv(kv_memory_new(&w->mem)),
                                .run = run_engine_job,
                                .mem = &w->mem,
                                .step_bytes = COPY_STEP_BYTES};
}

void corrupt_file_salvage(struct world *w, struct machine *m)
{
    if (!kv_memory_as_kv(m->kv).ops->status(m->kv).has_corrupt_file) return;
    struct engine_copy copy = prepare_copy_to_new_engine(w, m);

    copy.is_salvage = true;
    check(engine_copy_run(&copy) == 0);
    /* The simulated engine reports each loss, so a failed proof would halt a shard needlessly. */
    check(!copy.has_failed_proof);
    kv_memory_free(m->kv);
    m->kv = copy.to.engine;
    world_log(w, "%s: the salvage skips %u ranges", m->name, (unsigned)copy.n_lost_ranges);
}

void corrupt_file_lose_store(struct world *w, struct machine *m)
{
    struct bytes key, identity;

    if (m->process == NULL || !m->process->is_ready || !is_repairable(w, m)) return;
    world_kill_server(w, m->index, false);
    struct engine_copy copy = prepare_copy_to_new_engine(w, m);
    struct kv_reader *reader = copy.from.ops->reader_open(m->kv);
    check(copy.from.ops->seek_in(reader, BYTES_OF("I"), 1, &key, &identity));
    const bool has_checksums = copy.from.ops->last_check(reader) != KV_UNCHECKED;
    check(engine_init_replacement(&copy, identity, has_checksums) == 0);
    copy.from.ops->reader_close(m->kv, reader);
    kv_memory_free(m->kv);
    m->kv = copy.to.engine;
    m->is_disk_corrupt = true;
    world_log(w, "%s loses its store", m->name);
    flipped_byte_track_repair(m);
}

bool corrupt_file_has_new_shard(const struct machine *m)
{
    const struct shard *s;

    if (m->process == NULL || !m->process->is_ready) return false;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
        const struct meta_shard *record = meta_shard(&m->process->server->meta, shard_group(s));
        if (record != NULL && meta_shard_is_unstarted(record) && shard_applied_index(s).v > 2)
            return true;
    }
    return false;
}
