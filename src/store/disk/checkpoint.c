/* SPDX-License-Identifier: Apache-2.0 */
/* The background jobs that write a checkpoint, delete (sweep) obsolete data from the
 * storage engine, drop a shard and replace one store with another. store/store.h defines
 * the terms. */
#include "base/check.h"
#include "store/fetch.h"
#include "store/memory/page_undo.h"
#include "store/quarantine.h"
#include "store/recount.h"

/* The maximum number of generations that one sweep job deletes. */
enum { SWEEP_GENS_MAX = 256 };
/* The storage engine needs at most about this much memory for each key of a transaction. It
 * borrows the larger values from the memtable. */
enum { ENGINE_BYTES_PER_KEY = 160 };
/* For one part of a checkpoint, the engine needs about 1/PART_MEMORY_PART of the memory limit.
 * A part has at most about PART_BYTES_MAX of records, and at least PART_KEYS_MIN keys. */
enum { PART_MEMORY_PART = 8, PART_BYTES_MAX = 96 << 20, PART_KEYS_MIN = 256 };

bool store_busy(const struct store *s)
{
    return s->job != NULL && s->job->kind != JOB_NONE;
}

struct kv_job *job_begin(struct store *s, enum job_kind kind,
                         int (*run)(struct kv_job *job, struct kv_txn *txn))
{
    /* A store has at most one background job at a time (S3 in store_state.h). */
    check(s->job == NULL);

    s->job = mem_alloc(s->config.mem, sizeof *s->job);
    *s->job = (struct job){
        .kv = {.run = run,
               .writes = kind != JOB_DIGEST && kind != JOB_COUNT_TTLS,
               .is_checkpoint = kind == JOB_CHECKPOINT,
               .ops = s->config.kv.ops},
        .kind = kind,
        .group = s->config.group,
        .gen = s->root.gen,
        .gen_new = s->root.gen,
        .gen_spared = install_gen(s),
        .bug_part_is_whole = s->config.bug_part_is_whole,
    };
    return &s->job->kv;
}

void job_free(struct store *s)
{
    struct mem *mem = s->config.mem;

    if (s->job == NULL) return;
    if (s->job->reader != NULL) s->config.kv.ops->reader_close(s->config.kv.engine, s->job->reader);
    if (s->job->source != NULL) mem_free(mem, s->job->source, sizeof *s->job->source);
    root_free(&s->job->root, mem);
    root_free(&s->job->before, mem);
    mem_free(mem, s->job, sizeof *s->job);
    s->job = NULL;
}

static struct batch batch_of(struct job *job, struct kv_txn *txn)
{
    return (struct batch){.txn = txn,
                          .ops = job->kv.ops,
                          .gen = job->gen_new,
                          .written = &job->written,
                          .freed_bytes = &job->kv.freed_bytes};
}

/* ---- checkpoint ---- */

/* Chooses the generation (storage key prefix) that a checkpoint writes under. A shard
 * gets a new generation for its first checkpoint and after a wipe (FLUSHALL), and
 * otherwise keeps its generation. */
static int checkpoint_gen(struct job *job, struct batch *b)
{
    job->gen_new = job->gen;
    if (job->gen != 0 && !job->frozen->wiped) return 0;

    int rc = batch_gen_new(b, &job->gen_new);
    if (rc == 0 && job->gen != 0) rc = batch_gen_mark(b, job->gen, GEN_DEAD, job->group);
    b->gen = job->gen_new;
    if (rc == 0 && job->gen != 0) return batch_copy_system(b, job->gen);
    b->fresh = job->gen == 0;
    return rc;
}

/* A large checkpoint is written in several transactions (parts). Returns true if the
 * current part should end before the item at the sort position `place`. A part ends only
 * before a user key. Internal records (system items) and B+tree pages must be written in
 * the last part, which records the checkpoint's log index. Otherwise a restart could find
 * some of them newer than the recorded index. */
static bool is_enough(const struct job *job, uint32_t written, uint64_t place)
{
    return job->keys_max > 0 && written >= job->keys_max &&
           key_place_kind((struct key_place){place}) == PLACE_KEY;
}

/* Writes the key versions with the `late` flag, such as collection records. A checkpoint
 * that uses several transactions defers these to its last transaction. */
static int write_late(const struct job *job, const struct batch *b)
{
    struct memtable_march march = memtable_march_from(job->frozen, 0);
    const struct node *n;
    int rc = 0;

    while (rc == 0 && (n = memtable_march_next(&march)) != NULL)
        if (n->late) rc = batch_write_node(b, n);
    return rc;
}

static int checkpoint_run(struct kv_job *kv, struct kv_txn *txn)
{
    struct job *job = (struct job *)kv;
    struct batch b = batch_of(job, txn);
    struct memtable_march march = memtable_march_from(job->frozen, job->from);
    const struct node *n;
    uint32_t written = 0;
    uint64_t place = 0;

    const bool apart = job->keys_max > 0 && job->frozen->late;
    int rc = checkpoint_gen(job, &b);
    job->next = 0;
    for (; rc == 0 && (n = memtable_march_next(&march)) != NULL; written++) {
        if (n->place != place && is_enough(job, written, n->place)) {
            job->next = n->place;
            job->root.gen = job->gen_new;
            return batch_put_root(&b, job->group,
                                  job->bug_part_is_whole ? &job->root : &job->before);
        }
        place = n->place;
        if (!apart || !n->late) rc = batch_write_node(&b, n);
    }
    if (rc == 0 && apart) rc = write_late(job, &b);
    if (rc == 0) rc = quarantine_write(job, &b);
    recount_set_root(job);
    job->root.gen = job->gen_new;
    return rc == 0 ? batch_put_root(&b, job->group, &job->root) : rc;
}

void store_freeze(struct store *s, const struct store_base *base)
{
    if (s->frozen != NULL) return;
    check(base->index.v >= s->root.index.v);

    memtable_order(s->memtable);
    s->frozen = s->memtable;
    if (s->config.bugs.early) s->frozen->late = false;
    s->memtable = memtable_new(s->config.mem, &s->grave_small);
    root_set_base(&s->frozen_root, s->config.mem, base);
    s->frozen_root.keys = s->count.keys;
    s->frozen_root.system = s->count.system;
    recount_freeze(s);
    page_undo_freeze(s);
}

uint64_t store_checkpoint_bytes(const struct store *s)
{
    const uint64_t estimate = (uint64_t)s->memtable->n * ENGINE_BYTES_PER_KEY;

    return estimate < memtable_bytes(s->memtable) ? estimate : memtable_bytes(s->memtable);
}

bool store_has_unwritten_deletions(const struct store *s)
{
    return s->root.gen != 0 && (s->memtable->wiped || s->memtable->gone > 0);
}

/* Returns how many keys one transaction of a checkpoint writes, or 0 for all. */
static uint32_t part_keys(const struct store *s)
{
    const uint64_t key_bytes = 1 + memtable_bytes(s->frozen) / (s->frozen->n + 1);
    const uint64_t share = s->config.mem->limit / PART_MEMORY_PART;
    uint64_t fit = PART_BYTES_MAX / key_bytes;
    const uint32_t most = s->config.part_keys;

    if (share != 0 && share / ENGINE_BYTES_PER_KEY < fit) fit = share / ENGINE_BYTES_PER_KEY;
    if (fit < PART_KEYS_MIN) fit = PART_KEYS_MIN;
    return fit < most ? (uint32_t)fit : most;
}

bool store_is_frozen(const struct store *s)
{
    return s->frozen != NULL;
}

/* The first checkpoint of a shard, and the first after FLUSHALL, always use a single
 * transaction. They write under a new key prefix (generation), which only the root record of
 * the last part would name. */
bool store_wants_parts(const struct store *s)
{
    return s->frozen != NULL && s->config.part_keys > 0 && s->root.gen != 0 && !s->frozen->wiped &&
           s->frozen->n > part_keys(s);
}

struct log_index store_mixed(const struct store *s, struct term *term)
{
    *term = s->root.towards_term;
    return s->root.towards;
}

struct kv_job *store_checkpoint(struct store *s, const struct store_base *base)
{
    if (store_busy(s)) return NULL;

    store_freeze(s, base);
    struct kv_job *kv = job_begin(s, JOB_CHECKPOINT, checkpoint_run);
    s->job->frozen = s->frozen;
    root_copy(&s->job->root, s->config.mem, &s->frozen_root);
    recount_begin_job(s);
    if (s->quarantine != NULL) quarantine_begin_save(s);
    if (!store_wants_parts(s)) return kv;
    s->job->from = s->frozen_next;
    s->job->keys_max = part_keys(s);
    root_copy(&s->job->before, s->config.mem, &s->root);
    s->job->before.towards = s->frozen_root.index;
    s->job->before.towards_term = s->frozen_root.term;
    return kv;
}

/* ---- sweeping ---- */

/* Returns true if this store may delete the data of the generation (key prefix) `gen`.
 * `value` is the generation's entry in the list of generations to delete. A partly
 * received snapshot may be deleted only by its own group, and only after the transfer has
 * ended. */
static bool may_sweep(const struct job *job, uint32_t gen, struct bytes value)
{
    enum gen_state state;
    struct group_id group;

    if (gen == job->gen_spared || !gen_decode(value, &state, &group)) return false;
    return state == GEN_DEAD || group.v == job->group.v;
}

/* Deletes the records of the generation `gen`, and its entry in the list of generations to
 * delete. */
static int sweep_generation(const struct batch *b, uint32_t gen)
{
    struct ekey key;
    int rc = 0;

    for (const char *kind = "DPTGQU"; rc == 0 && *kind != '\0'; kind++) {
        ekey_kind(&key, *kind, gen);
        rc = kv_is_control_key(ekey_bytes(&key)) ? b->ops->remove(b->txn, ekey_bytes(&key))
                                                 : b->ops->remove_prefix(b->txn, ekey_bytes(&key));
    }
    return rc;
}

static int sweep_run(struct kv_job *kv, struct kv_txn *txn)
{
    struct job *job = (struct job *)kv;
    const struct batch b = batch_of(job, txn);
    uint32_t left = SWEEP_GENS_MAX;
    uint32_t gen = 0;
    struct ekey at;
    struct bytes key, value;
    int rc = 0;

    for (ekey_dead_gen(&at, gen);
         rc == 0 && left > 0 && b.ops->txn_seek(txn, ekey_bytes(&at), &key, &value);
         ekey_dead_gen(&at, gen + 1)) {
        if (key.len != 5 || key.at[0] != 'G') break;
        gen = load_u32be(key.at + 1);
        if (!may_sweep(job, gen, value)) continue;
        rc = sweep_generation(&b, gen);
        left--;
    }
    return rc;
}

void garbage_note(struct store *s)
{
    if (s->config.shared != NULL) s->config.shared->garbage_epoch++;
}

bool store_may_sweep(const struct store *s)
{
    return s->config.shared == NULL || s->swept_epoch <= s->config.shared->garbage_epoch;
}

struct kv_job *store_sweep(struct store *s)
{
    if (store_busy(s)) return NULL;

    /* Restart the store's read transaction, so that it sees the obsolete data that other
     * shards have listed for deletion. */
    store_renew(s);
    if (!store_may_sweep(s)) return NULL;
    const struct job as = {.group = s->config.group, .gen_spared = install_gen(s)};
    struct ekey at;
    struct bytes key, value;

    ekey_dead_gen(&at, 0);
    for (bool more = s->config.kv.ops->seek_in(s->reader, ekey_bytes(&at), 1, &key, &value);
         more && key.len == 5; more = s->config.kv.ops->next(s->reader, &key, &value))
        if (may_sweep(&as, load_u32be(key.at + 1), value))
            return job_begin(s, JOB_SWEEP, sweep_run);
    if (s->config.shared != NULL) s->swept_epoch = s->config.shared->garbage_epoch + 1;
    return NULL;
}

/* ---- dropping ---- */

/* Lists this group's partly received snapshots as unused (GEN_DEAD), so that any store
 * may delete them. Otherwise only this group's store could delete them, and that store is
 * being dropped. */
static int drop_halves(const struct job *job, const struct batch *b)
{
    uint32_t gen = 0;
    struct ekey at;
    struct bytes key, value;
    int rc = 0;

    for (ekey_dead_gen(&at, gen);
         rc == 0 && b->ops->txn_seek(b->txn, ekey_bytes(&at), &key, &value);
         ekey_dead_gen(&at, gen + 1)) {
        enum gen_state state;
        struct group_id group;

        if (key.len != 5 || key.at[0] != 'G') break;
        gen = load_u32be(key.at + 1);
        if (gen_decode(value, &state, &group) && state == GEN_HALF && group.v == job->group.v)
            rc = batch_gen_mark(b, gen, GEN_DEAD, group);
    }
    return rc;
}

static int drop_run(struct kv_job *kv, struct kv_txn *txn)
{
    struct job *job = (struct job *)kv;
    const struct batch b = batch_of(job, txn);
    struct ekey key;

    ekey_root(&key, job->group);
    int rc = b.ops->remove(txn, ekey_bytes(&key));
    if (rc == 0 && job->gen != 0) rc = batch_gen_mark(&b, job->gen, GEN_DEAD, job->group);
    return rc == 0 ? drop_halves(job, &b) : rc;
}

struct kv_job *store_drop(struct store *s)
{
    if (store_busy(s)) return NULL;

    store_install_abort(s);
    return job_begin(s, JOB_DROP, drop_run);
}

/* ---- replacing another store ---- */

static int take_place_run(struct kv_job *kv, struct kv_txn *txn)
{
    struct job *job = (struct job *)kv;
    const struct batch b = batch_of(job, txn);
    struct ekey key;

    ekey_root(&key, job->group);
    int rc = b.ops->remove(txn, ekey_bytes(&key));
    if (rc == 0) rc = batch_put_root(&b, job->place_of.group, &job->root);
    if (rc != 0 || job->gen_old == 0) return rc;
    return batch_gen_mark(&b, job->gen_old, GEN_DEAD, job->place_of.group);
}

struct kv_job *store_take_place(struct store *s, const struct store *old)
{
    if (store_busy(s) || s->root.towards.v != 0) return NULL;
    check(s->root.gen != 0 && !store_busy(old));

    struct kv_job *kv = job_begin(s, JOB_TAKE_PLACE, take_place_run);
    s->job->place_of = old->config;
    s->job->gen_old = old->root.gen;
    root_copy(&s->job->root, s->config.mem, &s->root);
    return kv;
}

/* ---- job completion ---- */

static void checkpoint_done(struct store *s, int error)
{
    recount_job_done(s, error);
    /* If the checkpoint failed, keep its memtable (s->frozen) for the next attempt. */
    if (error != 0) return;
    if (s->job->next != 0) {
        s->frozen_next = s->job->next;
        root_copy(&s->root, s->config.mem, &s->job->before);
        return;
    }

    const uint32_t gen = s->root.gen;
    root_copy(&s->root, s->config.mem, &s->job->root);
    if (s->quarantine != NULL) quarantine_end_save(s, s->root.gen != gen);
    if (s->root.gen == gen)
        due_take_over(s);
    else
        due_reset(s);
    frozen_drop(s);
    read_cache_written(s);
}

void store_job_done(struct store *s, struct kv_job *kv, int error)
{
    check(store_busy(s));
    check(kv == &s->job->kv);

    const enum job_kind kind = s->job->kind;
    s->job->kind = JOB_NONE;
    if (kind == JOB_INSTALL || kind == JOB_DROP || kind == JOB_TAKE_PLACE ||
        (s->job->gen != 0 && s->job->gen_new != s->job->gen))
        garbage_note(s);
    store_renew(s);
    switch (kind) {
    case JOB_CHECKPOINT: checkpoint_done(s, error); break;
    case JOB_SWEEP: break;
    case JOB_INSTALL: install_done(s, error); break;
    case JOB_DROP:
        if (error == 0) state_replace(s, &(struct root){0});
        break;
    case JOB_DIGEST: digest_done(s, error); break;
    case JOB_COUNT_TTLS: ttl_count_job_done(s); break;
    case JOB_SCRUB: store_scrub_job_done(s); break;
    case JOB_TAKE_PLACE:
        if (error != 0) break;
        s->config = s->job->place_of;
        s->owner = NULL;
        break;
    case JOB_NONE: check(kind != JOB_NONE);
    }
    job_free(s);
    due_renew(s);
}
