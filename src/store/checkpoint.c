/* SPDX-License-Identifier: Apache-2.0 */
/* The background jobs that write a checkpoint, delete (sweep) obsolete data from the
 * storage engine, drop a shard and replace one store with another. store/store.h defines
 * the terms. */
#include <errno.h>

#include "base/check.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "store/fetch.h"
#include "store/page_undo.h"
#include "store/quarantine.h"
#include "store/recount.h"

/* The maximum number of generations that one sweep job deletes. */
enum { SWEEP_GENS_MAX = 256 };
/* The storage engine needs at most about this much memory for each key of a transaction. Larger
 * values add nothing, because the engine points to them in the memtable instead of copying them. */
enum { ENGINE_BYTES_PER_KEY = 160 };
/* Limits for one transaction (part) of a checkpoint. A part uses about 1/PART_MEMORY_DIVISOR of the
 * memory limit, and has at most about PART_BYTES_MAX of records and at least PART_KEYS_MIN keys. */
enum { PART_MEMORY_DIVISOR = 8, PART_BYTES_MAX = 96 << 20, PART_KEYS_MIN = 256 };

bool store_has_job(const struct store *s)
{
    return s->job != NULL && s->job->kind != JOB_NONE;
}

struct kv_job *store_begin_job(struct store *s, enum store_job_kind kind,
                               int (*run)(struct kv_job *job, struct kv_txn *txn))
{
    /* A store has at most one background job at a time (S3 in store_state.h). */
    check(s->job == NULL);

    s->job = mem_alloc(s->config.mem, sizeof *s->job);
    *s->job = (struct store_job){
        .kv = {.run = run,
               .writes = kind != JOB_DIGEST && kind != JOB_COUNT_TTLS,
               .is_checkpoint = kind == JOB_CHECKPOINT,
               .ops = s->config.kv.ops},
        .kind = kind,
        .group = s->config.group,
        .gen = s->root.gen,
        .new_gen = s->root.gen,
        .install_gen = install_generation(s),
        .bug_part_is_complete = IS_MUTANT(s->config.mutant, part_is_whole),
    };
    return &s->job->kv;
}

void store_free_job(struct store *s)
{
    struct mem *mem = s->config.mem;

    if (s->job == NULL) return;
    if (s->job->source != NULL) {
        checkpoint_iter_close(&s->job->source->iter, mem);
        mem_free(mem, s->job->source, sizeof *s->job->source);
    }
    root_record_free(&s->job->root, mem);
    root_record_free(&s->job->partial_root, mem);
    mem_free(mem, s->job, sizeof *s->job);
    s->job = NULL;
}

static struct engine_batch make_job_batch(struct store_job *job, struct kv_txn *txn)
{
    return (struct engine_batch){
        .txn = txn, .ops = job->kv.ops, .gen = job->new_gen, .written = &job->written};
}

/* ---- checkpoint ---- */

/* Chooses the generation that a checkpoint writes under. A shard gets a new generation for its
 * first checkpoint and after a wipe (FLUSHALL), and otherwise keeps its generation. */
static int choose_checkpoint_generation(struct store_job *job, struct engine_batch *b)
{
    job->new_gen = job->gen;
    if (job->gen != 0 && !job->frozen->wiped) return 0;

    int rc = batch_allocate_generation(b, &job->new_gen);
    if (rc == 0 && job->gen != 0) rc = batch_mark_for_sweep(b, job->gen, GEN_OBSOLETE, job->group);
    b->gen = job->new_gen;
    if (rc == 0 && job->gen != 0) return batch_copy_system_items(b, job->gen);
    b->is_new_generation = job->gen == 0;
    return rc;
}

/* A large checkpoint is written in several transactions (parts). Returns true if the
 * current part should end before the item at the sort position `position`. A part ends only
 * before a user key. Internal records (system items) and B+tree pages must be written in
 * the last part, which records the checkpoint's log index. Otherwise a restart could find
 * some of them newer than the recorded index. */
static bool should_end_part(const struct store_job *job, uint32_t written, uint64_t position)
{
    return job->keys_max > 0 && written >= job->keys_max &&
           key_position_kind((struct key_position){position}) == POSITION_KEY;
}

/* Writes the nodes that have the flag `needs_last_part`, such as collection records. */
static int write_last_part_nodes(const struct store_job *job, const struct engine_batch *b)
{
    struct memtable_prefetch_iter iter = memtable_prefetch_iter_from(job->frozen, 0);
    const struct node *n;
    int rc = 0;

    while (rc == 0 && (n = memtable_prefetch_iter_next(&iter)) != NULL)
        if (n->needs_last_part) rc = batch_write_node(b, n);
    return rc;
}

static int run_checkpoint_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct store_job *job = (struct store_job *)kv;
    struct engine_batch b = make_job_batch(job, txn);
    struct memtable_prefetch_iter iter = memtable_prefetch_iter_from(job->frozen, job->part_start);
    const struct node *n;
    uint32_t written = 0;
    uint64_t position = 0;

    /* The job of a thawed memtable may have committed although it reported an error. A part would
     * then move the root record back, to an index older than the stored collections. */
    if (job->follows_thaw && batch_get_root_index(&b, job->group).v != job->partial_root.index.v)
        job->keys_max = 0;
    const bool defers_nodes = job->keys_max > 0 && job->frozen->has_last_part_nodes;
    int rc = choose_checkpoint_generation(job, &b);
    job->next_part_start = 0;
    for (; rc == 0 && (n = memtable_prefetch_iter_next(&iter)) != NULL; written++) {
        if (n->position != position && should_end_part(job, written, n->position)) {
            job->next_part_start = n->position;
            job->root.gen = job->new_gen;
            return batch_put_root(&b, job->group,
                                  MUTATED(job->bug_part_is_complete) ? &job->root
                                                                     : &job->partial_root);
        }
        position = n->position;
        if (!defers_nodes || !n->needs_last_part) rc = batch_write_node(&b, n);
    }
    if (rc == 0 && defers_nodes) rc = write_last_part_nodes(job, &b);
    if (rc == 0) rc = quarantine_write_list(job, &b);
    recount_set_root_counts(job);
    job->root.gen = job->new_gen;
    return rc == 0 ? batch_put_root(&b, job->group, &job->root) : rc;
}

void store_freeze_memtable(struct store *s, const struct store_base *base)
{
    if (s->frozen != NULL) return;
    check(base->index.v >= s->root.index.v);

    memtable_sort(s->memtable);
    s->frozen = s->memtable;
    if (IS_MUTANT(s->config.mutant, trees_early)) s->frozen->has_last_part_nodes = false;
    s->memtable = memtable_new(s->config.mem, &s->small_chunk_pool);
    root_record_set_base(&s->frozen_root, s->config.mem, base);
    s->frozen_root.keys = s->count.keys;
    s->frozen_root.system_items = s->count.system_items;
    recount_on_freeze(s);
    page_undo_on_freeze(s);
    s->thaw = (struct thaw){.has_thawed = s->thaw.has_thawed};
}

uint64_t store_checkpoint_bytes(const struct store *s)
{
    return min_u64((uint64_t)s->memtable->n * ENGINE_BYTES_PER_KEY, memtable_bytes(s->memtable));
}

bool store_has_unwritten_deletions(const struct store *s)
{
    return s->root.gen != 0 && (s->memtable->wiped || s->memtable->deletion_bytes > 0);
}

/* Returns how many keys one transaction of a checkpoint writes, or 0 for all. */
static uint32_t keys_per_part(const struct store *s)
{
    const uint64_t key_bytes = 1 + memtable_bytes(s->frozen) / (s->frozen->n + 1);
    const uint64_t share = s->config.mem->limit / PART_MEMORY_DIVISOR;
    uint64_t fit = PART_BYTES_MAX / key_bytes;

    if (share != 0) fit = min_u64(fit, share / ENGINE_BYTES_PER_KEY);
    return (uint32_t)min_u64(max_u64(fit, PART_KEYS_MIN), s->config.part_keys_max);
}

bool store_has_frozen_memtable(const struct store *s)
{
    return s->frozen != NULL;
}

/* The first checkpoint of a shard, and the first after FLUSHALL, always use a single transaction.
 * They write under a new generation, which only the root record of the last part would name. */
bool store_checkpoint_needs_parts(const struct store *s)
{
    return s->frozen != NULL && s->config.part_keys_max > 0 && s->root.gen != 0 &&
           !s->frozen->wiped && s->frozen->n > keys_per_part(s);
}

struct log_index store_partial_checkpoint_index(const struct store *s, struct term *term)
{
    *term = s->root.partial_term;
    return s->root.partial_index;
}

struct kv_job *store_checkpoint_job(struct store *s, const struct store_base *base)
{
    if (store_has_job(s)) return NULL;

    store_freeze_memtable(s, base);
    struct kv_job *kv = store_begin_job(s, JOB_CHECKPOINT, run_checkpoint_job);
    s->job->frozen = s->frozen;
    root_record_copy(&s->job->root, s->config.mem, &s->frozen_root);
    recount_begin_job(s);
    if (s->quarantine != NULL) quarantine_begin_save(s);
    if (!store_checkpoint_needs_parts(s)) return kv;
    s->job->part_start = s->next_part_start;
    s->job->keys_max = keys_per_part(s);
    s->job->follows_thaw = s->thaw.has_thawed && s->next_part_start == 0;
    root_record_copy(&s->job->partial_root, s->config.mem, &s->root);
    s->job->partial_root.partial_index = s->frozen_root.index;
    s->job->partial_root.partial_term = s->frozen_root.term;
    return kv;
}

/* ---- sweeping ---- */

/* Returns true if this store may delete the data of the generation `gen`. `value` is the
 * generation's entry in the list of generations to delete. A partly received snapshot may be
 * deleted only by its own group, and only after the transfer has ended. */
static bool can_sweep_generation(const struct store_job *job, uint32_t gen, struct bytes value)
{
    enum gen_state state;
    struct group_id group;

    if (gen == job->install_gen || !gen_entry_decode(value, &state, &group)) return false;
    return state == GEN_OBSOLETE || group.v == job->group.v;
}

/* Finds the first entry from *gen on in the list of generations to delete, and sets *gen to the
 * entry's generation. Returns false if there is none. */
static bool seek_listed_generation(const struct engine_batch *b, uint32_t *gen, struct bytes *value)
{
    struct engine_key at;
    struct bytes key;

    engine_key_for_prefix(&at, 'G', *gen);
    if (!b->ops->txn_seek(b->txn, engine_key_bytes(&at), &key, value) ||
        key.len != GEN_PREFIX_BYTES || key.at[0] != 'G')
        return false;
    *gen = load_u32be(key.at + 1);
    return true;
}

/* Deletes the records of the generation `gen`, and its entry in the list of generations to
 * delete. */
static int sweep_generation(const struct engine_batch *b, uint32_t gen)
{
    struct engine_key key;
    int rc = 0;

    for (const char *kind = "DPTGQU"; rc == 0 && *kind != '\0'; kind++) {
        engine_key_for_prefix(&key, *kind, gen);
        rc = kv_is_control_key(engine_key_bytes(&key))
                 ? b->ops->remove(b->txn, engine_key_bytes(&key))
                 : b->ops->remove_prefix(b->txn, engine_key_bytes(&key));
    }
    return rc;
}

static int run_sweep_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct store_job *job = (struct store_job *)kv;
    const struct engine_batch b = make_job_batch(job, txn);
    uint32_t left = SWEEP_GENS_MAX;
    struct bytes value;
    int rc = 0;

    for (uint32_t gen = 0; rc == 0 && left > 0 && seek_listed_generation(&b, &gen, &value); gen++) {
        if (!can_sweep_generation(job, gen, value)) continue;
        rc = sweep_generation(&b, gen);
        left--;
    }
    return rc;
}

/* Makes all stores search again for obsolete data to delete (store_sweep_job()). */
static void store_notify_garbage(struct store *s)
{
    struct store_shared *shared = (s->owner != NULL ? s->owner : s)->config.shared;

    if (shared != NULL) shared->garbage_epoch++;
}

bool store_may_have_garbage(const struct store *s)
{
    return s->config.shared == NULL || s->swept_epoch <= s->config.shared->garbage_epoch;
}

struct kv_job *store_sweep_job(struct store *s)
{
    if (store_has_job(s)) return NULL;

    /* Restart the store's read transaction, so that it sees the obsolete data that other
     * shards have listed for deletion. */
    store_renew_reader(s);
    if (!store_may_have_garbage(s)) return NULL;
    const struct store_job sweep_job = {.group = s->config.group,
                                        .install_gen = install_generation(s)};
    struct engine_key at;
    struct bytes key, value;

    engine_key_for_prefix(&at, 'G', 0);
    for (bool more = s->config.kv.ops->seek_in(s->reader, engine_key_bytes(&at), 1, &key, &value);
         more && key.len == 5; more = s->config.kv.ops->next(s->reader, &key, &value))
        if (can_sweep_generation(&sweep_job, load_u32be(key.at + 1), value))
            return store_begin_job(s, JOB_SWEEP, run_sweep_job);
    if (s->config.shared != NULL) s->swept_epoch = s->config.shared->garbage_epoch + 1;
    return NULL;
}

/* ---- dropping ---- */

/* Lists this group's partly received snapshots as unused (GEN_OBSOLETE), so that any store
 * may delete them. Otherwise only this group's store could delete them, and that store is
 * being dropped. */
static int abandon_partial_snapshots(const struct store_job *job, const struct engine_batch *b)
{
    struct bytes value;
    int rc = 0;

    for (uint32_t gen = 0; rc == 0 && seek_listed_generation(b, &gen, &value); gen++) {
        enum gen_state state;
        struct group_id group;
        if (gen_entry_decode(value, &state, &group) && state == GEN_PARTIAL_SNAPSHOT &&
            group.v == job->group.v)
            rc = batch_mark_for_sweep(b, gen, GEN_OBSOLETE, group);
    }
    return rc;
}

static int run_drop_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct store_job *job = (struct store_job *)kv;
    const struct engine_batch b = make_job_batch(job, txn);
    struct engine_key key;

    engine_key_for_root(&key, job->group);
    int rc = b.ops->remove(txn, engine_key_bytes(&key));
    if (rc == 0 && job->gen != 0) rc = batch_mark_for_sweep(&b, job->gen, GEN_OBSOLETE, job->group);
    return rc == 0 ? abandon_partial_snapshots(job, &b) : rc;
}

struct kv_job *store_drop_job(struct store *s)
{
    if (store_has_job(s)) return NULL;

    store_install_abort(s);
    return store_begin_job(s, JOB_DROP, run_drop_job);
}

/* ---- replacing another store ---- */

static int run_replace_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct store_job *job = (struct store_job *)kv;
    const struct engine_batch b = make_job_batch(job, txn);
    struct engine_key key;

    engine_key_for_root(&key, job->group);
    int rc = b.ops->remove(txn, engine_key_bytes(&key));
    if (rc == 0) rc = batch_put_root(&b, job->replaced_config.group, &job->root);
    if (rc != 0 || job->replaced_gen == 0) return rc;
    return batch_mark_for_sweep(&b, job->replaced_gen, GEN_OBSOLETE, job->replaced_config.group);
}

struct kv_job *store_replace_job(struct store *s, const struct store *old)
{
    if (store_has_job(s) || s->root.partial_index.v != 0) return NULL;
    check(s->root.gen != 0 && !store_has_job(old));

    struct kv_job *kv = store_begin_job(s, JOB_REPLACE_STORE, run_replace_job);
    s->job->replaced_config = old->config;
    s->job->replaced_gen = old->root.gen;
    root_record_copy(&s->job->root, s->config.mem, &s->root);
    return kv;
}

/* ---- job completion ---- */

static void on_checkpoint_job_done(struct store *s, int error)
{
    recount_on_job_done(s, error);
    s->thaw.n_failures = error == ENOSPC || error == EDQUOT ? s->thaw.n_failures + 1 : 0;
    /* If the checkpoint failed, keep its memtable (s->frozen) for the next attempt. */
    if (error != 0) return;
    if (s->job->next_part_start != 0) {
        s->next_part_start = s->job->next_part_start;
        s->thaw.written_bytes += s->frozen->bytes / s->frozen->n * s->job->keys_max;
        root_record_copy(&s->root, s->config.mem, &s->job->partial_root);
        return;
    }

    const uint32_t gen = s->root.gen;
    s->thaw.has_thawed = false;
    root_record_copy(&s->root, s->config.mem, &s->job->root);
    if (s->quarantine != NULL) quarantine_end_save(s, s->root.gen != gen);
    if (s->root.gen == gen)
        expiry_on_checkpoint_done(s);
    else
        expiry_reset_cursor(s);
    store_free_frozen_memtable(s);
    read_cache_on_checkpoint_done(s);
}

void store_job_done(struct store *s, struct kv_job *kv, int error)
{
    check(store_has_job(s));
    check(kv == &s->job->kv);

    const enum store_job_kind kind = s->job->kind;
    s->job->kind = JOB_NONE;
    if (kind == JOB_INSTALL || kind == JOB_DROP || kind == JOB_REPLACE_STORE ||
        (s->job->gen != 0 && s->job->new_gen != s->job->gen))
        store_notify_garbage(s);
    store_renew_reader(s);
    switch (kind) {
    case JOB_CHECKPOINT: on_checkpoint_job_done(s, error); break;
    case JOB_SWEEP: break;
    case JOB_INSTALL: install_on_job_done(s, error); break;
    case JOB_DROP:
        if (error == 0) store_reset_to_checkpoint(s, &(struct root_record){0});
        break;
    case JOB_DIGEST: digest_on_job_done(s, error); break;
    case JOB_COUNT_TTLS: ttl_count_on_job_done(s); break;
    case JOB_SCRUB: store_scrub_on_job_done(s); break;
    case JOB_REPLACE_STORE:
        if (error != 0) break;
        s->config = s->job->replaced_config;
        s->owner = NULL;
        break;
    case JOB_NONE: check(kind != JOB_NONE);
    }
    store_free_job(s);
    expiry_reread_cursor(s);
}
