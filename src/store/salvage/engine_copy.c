/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the readable records of one storage engine into another. See engine_copy.h. */
#include "store/salvage/engine_copy.h"

#include <errno.h>
#include <stdlib.h>

#include "base/buf.h"
#include "base/hash.h"
#include "base/sort.h"
#include "store/disk/checksum.h"
#include "store/lost_ranges.h"
#include "store/salvage/copy_proof.h"

#define PROGRESS_KEY BYTES_OF("W")
#define REPLACED_KEY BYTES_OF("L")

enum { DATA_KINDS = 3 };
static const char data_kinds[DATA_KINDS] = {'D', 'P', 'T'};

struct skipped_range {
    uint32_t gen;
    struct lost_range range;
};

struct copy_state {
    struct kv_job job;
    struct engine_copy *c;
    struct kv_reader *source;
    struct copy_proof proof;
    struct buf gens; /* The generations to copy, as ascending uint32_t. */
    /* The data is copied in order of key kind, then of generation. `prefix` numbers the current
     * (kind, generation) pair, and `next` is the next key to copy. */
    uint64_t prefix;
    struct engine_key next;
    uint64_t hash, bytes; /* The hash and the total size of the records copied so far. */
    uint32_t failed_gen;  /* The last generation whose proof has failed, or 0. */
    struct buf skipped;   /* The last step's unreadable ranges (struct skipped_range). */
};

static uint64_t generation_count(const struct copy_state *x)
{
    return x->gens.len / sizeof(uint32_t);
}

static uint32_t generation_at(const struct copy_state *x, uint64_t i)
{
    return ((const uint32_t *)(const void *)x->gens.at)[i];
}

static bool is_copy_done(const struct copy_state *x)
{
    return x->prefix == DATA_KINDS * generation_count(x);
}

static void begin_prefix(struct copy_state *x, uint64_t prefix)
{
    x->prefix = prefix;
    if (!is_copy_done(x))
        engine_key_for_prefix(&x->next, data_kinds[prefix / generation_count(x)],
                              generation_at(x, prefix % generation_count(x)));
}

static int run_copy_job(struct copy_state *x, int (*step)(struct kv_job *job, struct kv_txn *txn))
{
    x->job = (struct kv_job){.run = step, .writes = true, .ops = x->c->to.ops};
    return x->c->run(x->c->to.engine, &x->job);
}

/* Returns the contribution of a record to the hash. Bookkeeping records that the copy adds to the
 * destination contribute nothing. */
static uint64_t hash_record(struct bytes key, struct bytes value)
{
    if (key.at[0] == 'G' || key.at[0] == 'U' || key.at[0] == 'W') return 0;
    return hash64_seed(kv_is_corrupt(value) ? key : value, hash64(key));
}

static int copy_record(struct copy_state *x, struct kv_txn *txn, struct bytes key,
                       struct bytes value)
{
    x->hash += hash_record(key, value);
    x->bytes += key.len + value.len;
    return x->job.ops->put(txn, key, kv_is_corrupt(value) ? checksum_corrupt_value() : value);
}

/* ---- progress ---- */

static int save_progress(struct kv_job *job, struct kv_txn *txn)
{
    struct copy_state *x = (struct copy_state *)(void *)job;
    const struct skipped_range *found = (const void *)x->skipped.at;
    struct buf value = buf_new(x->c->mem);
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < x->skipped.len / sizeof *found; i++)
        rc = lost_ranges_add(job->ops, txn, found[i].gen, found[i].range);
    x->skipped.len = 0;
    buf_put_u64(&value, x->prefix);
    buf_put_u64(&value, x->hash);
    buf_put_u64(&value, x->bytes);
    buf_put_blob(&value, engine_key_bytes(&x->next));
    if (x->c->has_failed_proof) buf_put_u8(&value, 1);
    if (rc == 0) rc = job->ops->put(txn, PROGRESS_KEY, buf_bytes(&value));
    buf_free(&value);
    return rc;
}

static bool load_progress(struct copy_state *x, struct kv_reader *destination)
{
    struct bytes value, next;

    if (!x->c->to.ops->get(destination, PROGRESS_KEY, &value)) return false;
    struct cursor in = cursor_of(value);
    if (!get_u64(&in, &x->prefix) || !get_u64(&in, &x->hash) || !get_u64(&in, &x->bytes) ||
        !get_blob(&in, &next))
        return false;
    engine_key_set(&x->next, next);
    x->c->has_failed_proof = cursor_remaining(&in) > 0;
    return true;
}

static int remove_progress(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->remove(txn, PROGRESS_KEY);
}

/* ---- control records ---- */

/* Lists the generations that the root records in `reader` name, and gives the destination
 * checksums if the identity record has them. */
static void read_root_records(struct copy_state *x, const struct kv_ops *ops,
                              struct kv_reader *reader)
{
    struct root_record root = {0};
    struct bytes key, value;

    if (ops->seek_in(reader, BYTES_OF("I"), 1, &key, &value) &&
        ops->last_check(reader) != KV_UNCHECKED)
        x->c->to.ops->enable_checksums(x->c->to.engine);
    for (bool more = ops->seek_in(reader, BYTES_OF("R"), 1, &key, &value); more;
         more = ops->next(reader, &key, &value)) {
        if (root_record_decode(value, x->c->mem, &root))
            buf_put(&x->gens, &root.gen, sizeof root.gen);
        ops->release(reader, NULL, 0);
    }
    root_record_free(&root, x->c->mem);
    if (generation_count(x) > 1)
        qsort(x->gens.at, generation_count(x), sizeof(uint32_t), sort_compare_u32);
}

/* Returns whether `key` belongs to a generation that no shard uses any more. */
static bool is_obsolete(const struct copy_state *x, struct bytes key)
{
    if (key.at[0] != 'Q' && key.at[0] != 'U') return false;
    for (uint64_t i = 0; i < generation_count(x); i++)
        if (engine_key_has_prefix(key, (char)key.at[0], generation_at(x, i))) return false;
    return true;
}

static int copy_records_of_kind(struct copy_state *x, struct kv_txn *txn, struct bytes kind)
{
    const struct kv_ops *ops = x->c->from.ops;
    struct bytes key, value;
    int rc = 0;

    copy_proof_seek(&x->proof, kind);
    for (bool more = ops->seek_in(x->source, kind, 1, &key, &value); more && rc == 0;
         more = ops->next(x->source, &key, &value)) {
        /* Keys that sort before 'D' are stored next to their redundant copies, so one corrupt block
         * destroys both. Ignore that loss, because a server can start without those records. */
        if (ops->last_check(x->source) == KV_KEY_LOST) return kind.at[0] < 'D' ? 0 : ENODATA;
        if (!copy_proof_check_record(&x->proof, key, value)) return ENODATA;
        if (!is_obsolete(x, key)) rc = copy_record(x, txn, key, value);
        ops->release(x->source, NULL, 0);
    }
    return rc == 0 && !copy_proof_check_end(&x->proof, kind) ? ENODATA : rc;
}

static int copy_control_records(struct kv_job *job, struct kv_txn *txn)
{
    struct copy_state *x = (struct copy_state *)(void *)job;
    uint8_t next_gen[sizeof(uint32_t)];
    struct engine_key key;
    int rc = 0;

    for (uint8_t kind = 'A'; rc == 0 && kind <= 'Z'; kind++)
        if (kind != 'G' && kv_is_control_key((struct bytes){&kind, 1}))
            rc = copy_records_of_kind(x, txn, (struct bytes){&kind, 1});
    store_u32le(next_gen,
                generation_count(x) == 0 ? 1 : generation_at(x, generation_count(x) - 1) + 1);
    engine_key_for_gen_counter(&key);
    if (rc == 0)
        rc = job->ops->put(txn, engine_key_bytes(&key), (struct bytes){next_gen, sizeof next_gen});
    begin_prefix(x, 0);
    return rc == 0 ? save_progress(job, txn) : rc;
}

/* ---- data ---- */

/* Sets x->next to the prefix followed by `position`, which is a sort position or an expiry time. */
static void set_next_position(struct copy_state *x, uint64_t position)
{
    store_u64be(x->next.at + GEN_PREFIX_BYTES, position);
    x->next.len = GEN_PREFIX_BYTES + sizeof position;
}

static bool is_readable_at(struct copy_state *x, uint64_t position)
{
    const struct kv_ops *ops = x->c->from.ops;
    struct bytes key, value;

    set_next_position(x, position);
    ops->release(x->source, NULL, 0);
    return !ops->seek_in(x->source, engine_key_bytes(&x->next), GEN_PREFIX_BYTES, &key, &value) ||
           ops->last_check(x->source) != KV_KEY_LOST;
}

/* Returns the last position of the unreadable range that starts at `first`. The search doubles its
 * step until a position is readable, and then bisects. */
static uint64_t find_lost_range_end(struct copy_state *x, uint64_t first)
{
    uint64_t bad = first, good;

    for (uint64_t step = 1;; step *= 2) {
        good = step != 0 && bad < UINT64_MAX - step ? bad + step : UINT64_MAX;
        if (is_readable_at(x, good)) break;
        if (good == UINT64_MAX) return good;
        bad = good;
    }
    while (good - bad > 1) {
        const uint64_t middle = bad + (good - bad) / 2;
        *(is_readable_at(x, middle) ? &good : &bad) = middle;
    }
    return bad;
}

/* Records the unreadable range that starts at the key `lost`, and moves past that range. */
static void skip_lost_range(struct copy_state *x, struct bytes lost)
{
    const bool has_position = lost.len >= GEN_PREFIX_BYTES + sizeof(uint64_t);
    const uint64_t first = has_position ? load_u64be(lost.at + GEN_PREFIX_BYTES) : 0;
    const uint64_t last = find_lost_range_end(x, first);
    const struct skipped_range found = {load_u32be(x->next.at + 1),
                                        x->next.at[0] == 'D' ? (struct lost_range){first, last}
                                                             : LOST_RANGE_EMPTY};

    buf_put(&x->skipped, &found, sizeof found);
    x->c->n_lost_ranges++;
    if (last == UINT64_MAX)
        begin_prefix(x, x->prefix + 1);
    else
        set_next_position(x, last + 1);
}

/* Records that any record of the generation `gen` may be missing. */
static void fail_proof(struct copy_state *x, uint32_t gen)
{
    const struct skipped_range all = {gen, LOST_RANGE_ALL};

    if (x->failed_gen != gen) buf_put(&x->skipped, &all, sizeof all);
    x->failed_gen = gen;
    x->c->has_failed_proof = true;
}

/* Copies records from x->next on, until the prefix ends, a range is unreadable, or `until_bytes`
 * are copied. */
static int copy_records_until(struct copy_state *x, struct kv_txn *txn, uint64_t until_bytes)
{
    const struct kv_ops *ops = x->c->from.ops;
    const uint32_t gen = load_u32be(x->next.at + 1);
    struct bytes key, value;

    copy_proof_seek(&x->proof, engine_key_bytes(&x->next));
    for (bool more =
             ops->seek_in(x->source, engine_key_bytes(&x->next), GEN_PREFIX_BYTES, &key, &value);
         more; more = ops->next(x->source, &key, &value)) {
        if (ops->last_check(x->source) == KV_KEY_LOST) {
            skip_lost_range(x, key);
            return 0;
        }
        const bool is_confirmed = copy_proof_check_record(&x->proof, key, value);
        if (!is_confirmed) fail_proof(x, gen);
        if (x->bytes >= until_bytes) {
            engine_key_set(&x->next, key);
            return 0;
        }
        const int rc = is_confirmed ? copy_record(x, txn, key, value) : 0;
        if (rc != 0) return rc;
        ops->release(x->source, NULL, 0);
    }
    if (!copy_proof_check_end(&x->proof, (struct bytes){x->next.at, GEN_PREFIX_BYTES}))
        fail_proof(x, gen);
    begin_prefix(x, x->prefix + 1);
    return 0;
}

static int run_copy_step(struct kv_job *job, struct kv_txn *txn)
{
    struct copy_state *x = (struct copy_state *)(void *)job;
    const uint64_t until_bytes = x->bytes + x->c->step_bytes;
    const uint8_t kind = x->next.at[0];
    int rc = 0;

    while (rc == 0 && !is_copy_done(x) && x->bytes < until_bytes && x->next.at[0] == kind)
        rc = copy_records_until(x, txn, until_bytes);
    return rc;
}

/* ---- the whole copy ---- */

static uint64_t hash_engine(struct kv kv)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;
    uint64_t hash = 0;

    for (bool more = kv.ops->seek_in(reader, BYTES_OF("A"), 0, &key, &value); more;
         more = kv.ops->next(reader, &key, &value)) {
        hash += hash_record(key, value);
        kv.ops->release(reader, NULL, 0);
    }
    kv.ops->reader_close(kv.engine, reader);
    return hash;
}

/* Compares each shard of the finished copy with the counts in its root record. */
static int check_counts(struct copy_state *x)
{
    const struct kv to = x->c->to;
    struct kv_reader *reader = to.ops->reader_open(to.engine);
    struct root_record root = {0};
    struct bytes key, value;

    for (bool more = to.ops->seek_in(reader, BYTES_OF("R"), 1, &key, &value); more;
         more = to.ops->next(reader, &key, &value)) {
        uint64_t n_lost = 0;
        if (root_record_decode(value, x->c->mem, &root) &&
            !copy_proof_check_counts(to, &root, &n_lost))
            fail_proof(x, root.gen);
        /* Group 0 is the cluster metadata, which has no keys of clients. */
        if (key.len == 1 + sizeof(uint32_t) && load_u32be(key.at + 1) != 0)
            x->c->n_lost_keys += n_lost;
        to.ops->release(reader, NULL, 0);
    }
    root_record_free(&root, x->c->mem);
    to.ops->reader_close(to.engine, reader);
    return x->skipped.len > 0 ? run_copy_job(x, save_progress) : 0;
}

static int begin_or_resume_copy(struct copy_state *x)
{
    const struct kv to = x->c->to;
    struct kv_reader *destination = to.ops->reader_open(to.engine);
    const bool continues = load_progress(x, destination);

    if (continues) read_root_records(x, to.ops, destination);
    to.ops->reader_close(to.engine, destination);
    if (continues) return 0;
    read_root_records(x, x->c->from.ops, x->source);
    return run_copy_job(x, copy_control_records);
}

int engine_copy_run(struct engine_copy *c)
{
    struct copy_state x = {
        .c = c,
        .source = c->from.ops->reader_open(c->from.engine),
        .proof = {.ops = c->from.ops, .known_keys = c->known_keys, .n_known_keys = c->n_known_keys},
        .gens = buf_new(c->mem),
        .skipped = buf_new(c->mem)};

    if (c->is_salvage) x.proof.lookups = c->from.ops->reader_open(c->from.engine);
    int rc = begin_or_resume_copy(&x);
    while (rc == 0 && !is_copy_done(&x)) {
        /* Save the progress in a separate transaction, and copy only one kind of key per step. The
         * records of a step are then adjacent, so the destination need not merge its files. */
        rc = run_copy_job(&x, run_copy_step);
        if (rc == 0) rc = run_copy_job(&x, save_progress);
        c->from.ops->reader_renew(c->from.engine, x.source);
        if (rc == 0 && c->on_progress != NULL && !c->has_failed_proof)
            c->on_progress(c->ctx, engine_key_bytes(&x.next), x.bytes);
    }
    c->from.ops->reader_close(c->from.engine, x.source);
    if (c->is_salvage) c->from.ops->reader_close(c->from.engine, x.proof.lookups);
    if (rc == 0 && hash_engine(c->to) != x.hash) rc = EBADMSG;
    if (rc == 0 && c->is_salvage) rc = check_counts(&x);
    buf_free(&x.gens);
    buf_free(&x.skipped);
    return rc == 0 ? run_copy_job(&x, remove_progress) : rc;
}

bool engine_copy_is_unfinished(struct kv kv)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes value;
    const bool is_unfinished = kv.ops->get(reader, PROGRESS_KEY, &value);

    kv.ops->reader_close(kv.engine, reader);
    return is_unfinished;
}

/* ---- a store that is entirely lost ---- */

struct identity_job {
    struct kv_job job;
    struct bytes identity;
};

static int put_identity(struct kv_job *job, struct kv_txn *txn)
{
    const int rc = job->ops->put(txn, BYTES_OF("I"),
                                 ((struct identity_job *)(void *)job)->identity);

    return rc == 0 ? job->ops->put(txn, REPLACED_KEY, BYTES_OF("1")) : rc;
}

int engine_init_replacement(struct engine_copy *c, struct bytes identity, bool has_checksums)
{
    struct identity_job j = {{.run = put_identity, .writes = true, .ops = c->to.ops}, identity};

    if (has_checksums) c->to.ops->enable_checksums(c->to.engine);
    return c->run(c->to.engine, &j.job);
}

bool engine_was_replaced(const struct kv_ops *ops, struct kv_reader *reader)
{
    struct bytes value;

    return ops->get(reader, REPLACED_KEY, &value);
}
