/* SPDX-License-Identifier: Apache-2.0 */
/* Receives and installs a snapshot from another server. The records are untrusted, so the
 * event loop validates each record before a job writes the record. An invalid record
 * fails the install, not the process. store/store_state.h describes the stream. */
#include "base/check.h"
#include "base/hash.h"
#include "data/type.h"
#include "store/store_state.h"

enum { BATCH_BYTES = 1 << 20 };

/* Frees the state of the snapshot being received. Records that a running background job is writing
 * (s->install_batch) are kept until that job is done. */
void store_install_abort(struct store *s)
{
    struct snapshot_install *in = s->install;

    /* Make store_sweep_job() search again, because an abandoned snapshot leaves data to delete. */
    s->swept_epoch = 0;
    if (in != NULL) {
        buf_free(&in->received);
        buf_free(&in->last_suffix);
        root_record_free(&in->root, s->config.mem);
        mem_free(s->config.mem, in, sizeof *in);
    }
    s->install = NULL;
    s->install_batch.is_current = false;
    if (s->job == NULL || s->job->kind != JOB_INSTALL) buf_free(&s->install_batch.records);
}

void install_free(struct store *s)
{
    store_install_abort(s);
    /* store_install_abort() keeps the received records if a background job is queued to write them.
     * The store is being freed, so that job will never run. */
    buf_free(&s->install_batch.records);
}

void store_install_begin(struct store *s, const struct store_base *base)
{
    struct mem *mem = s->config.mem;

    store_install_abort(s);
    s->install = mem_alloc(mem, sizeof *s->install);
    *s->install = (struct snapshot_install){.received = buf_new(mem), .last_suffix = buf_new(mem)};
    root_record_set_base(&s->install->root, mem, base);
    s->has_installed = false;
}

uint64_t store_install_offset(const struct store *s)
{
    return s->install != NULL ? s->install->offset : 0;
}

uint32_t install_generation(const struct store *s)
{
    return s->install != NULL ? s->install->gen : 0;
}

/* ---- validation ---- */

static bool validate_header(struct snapshot_install *in, struct cursor c)
{
    uint8_t format;
    uint64_t index, term;

    if (in->has_header) return false;
    if (!get_u8(&c, &format) || format != SNAPSHOT_STREAM_FORMAT) return false;
    if (!get_u64(&c, &index) || !get_u64(&c, &term) || cursor_remaining(&c) != 0) return false;
    in->has_header = true;
    return index == in->root.index.v && term == in->root.term.v;
}

static bool is_after_last_item(const struct snapshot_install *in, const struct snapshot_record *at)
{
    if (!in->has_items || at->position > in->last_position) return true;
    return at->position == in->last_position &&
           bytes_compare(at->suffix, buf_bytes(&in->last_suffix)) > 0;
}

/* Returns true if `position` is the correct sort position for `key`, and the record `r` is
 * valid for what that position denotes: a user key, an internal record (system item) or a
 * B+tree page of a collection. */
static bool is_valid_at_position(uint64_t position, struct bytes key, const struct item_record *r)
{
    switch (key_position_kind((struct key_position){position})) {
    case POSITION_KEY:
        if (item_is_tree_type(r->type) && !data_type_of(r->type)->tree.is_valid_record(r->value))
            return false;
        return r->type < ITEM_PAGE && position == key_position_of(key).v;
    case POSITION_SYSTEM: break;
    case POSITION_PAGE:
        if (key.len != PAGE_KEY_BYTES || position != page_position_of(key).v) return false;
        return r->type == ITEM_EXTERNAL_VALUE || (r->type == ITEM_PAGE && page_is_valid(r->value));
    default: return false;
    }
    if (key.len == 0 || key.len > SYSTEM_KEY_MAX || r->flags != 0) return false;
    if (r->length > SYSTEM_VALUE_MAX || r->expires_at_ms != 0) return false;
    return position == system_item_position(key).v;
}

static bool validate_item(struct snapshot_install *in, struct bytes body)
{
    struct snapshot_record at;
    struct item_record r;
    uint8_t scratch[KEY_SUFFIX_MAX];

    if (!in->has_header || in->n_pieces_received != in->n_pieces) return false;
    if (!snapshot_record_decode(body, &at) || !record_decode(at.payload, &r)) return false;

    const bool is_long = (r.flags & RECORD_LONG_KEY) != 0;
    const struct bytes key = is_long ? r.key : at.suffix;
    if (!is_long && key.len > STORE_INLINE_KEY_MAX) return false;
    if (!bytes_equal(at.suffix, engine_key_suffix(key, scratch))) return false;
    if (!is_valid_at_position(at.position, key, &r) || !is_after_last_item(in, &at)) return false;

    in->has_items = true;
    item_counts_add_record(&in->counts, at.position, r.type);
    in->last_position = at.position;
    buf_set(&in->last_suffix, at.suffix);
    in->last_value_len = r.length;
    in->n_pieces = (r.flags & RECORD_PIECES) != 0 ? value_piece_count(r.length) : 0;
    in->n_pieces_received = 0;
    return true;
}

static bool validate_piece(struct snapshot_install *in, struct bytes body)
{
    struct snapshot_record at;

    if (in->n_pieces_received == in->n_pieces || !snapshot_record_decode(body, &at)) return false;
    if (at.position != in->last_position || !bytes_equal(at.suffix, buf_bytes(&in->last_suffix)))
        return false;
    if (at.payload.len < 4 || load_u32le(at.payload.at) != in->n_pieces_received) return false;
    if (at.payload.len - 4 != value_piece_len(in->last_value_len, in->n_pieces_received))
        return false;
    in->n_pieces_received++;
    return true;
}

static bool validate_end(struct snapshot_install *in, struct cursor c)
{
    struct item_counts end;

    if (!in->has_header || in->n_pieces_received != in->n_pieces) return false;
    if (!get_u64(&c, &end.keys) || !get_u64(&c, &end.system_items)) return false;
    if (cursor_remaining(&c) != 0) return false;
    in->has_ended = true;
    in->root.keys = end.keys;
    in->root.system_items = end.system_items;
    return end.keys == in->counts.keys && end.system_items == in->counts.system_items;
}

static bool validate_record_body(struct snapshot_install *in, struct bytes body)
{
    struct cursor c = cursor_of(body);
    uint8_t kind;

    if (in->has_ended || !get_u8(&c, &kind)) return false;
    switch (kind) {
    case SNAPSHOT_RECORD_HEAD: return validate_header(in, c);
    case SNAPSHOT_RECORD_ITEM: return validate_item(in, body);
    case SNAPSHOT_RECORD_PIECE: return validate_piece(in, body);
    case SNAPSHOT_RECORD_END: return validate_end(in, c);
    default: return false; /* The peer sent an unknown record kind. */
    }
}

/* Validates the next record of the received snapshot and returns false if the record is invalid.
 * Sets *more to false if the record is incomplete. */
static bool validate_next_record(struct snapshot_install *in, bool *more)
{
    const uint8_t *at = in->received.at + in->validated_bytes;
    const size_t left = in->received.len - in->validated_bytes;

    *more = false;
    if (left < 4) return true;
    const uint32_t len = load_u32le(at);
    if (len == 0 || len > SNAPSHOT_RECORD_BODY_MAX) return false;
    if (left < SNAPSHOT_FRAME_BYTES + (size_t)len) return true;

    const struct bytes body = {at + 4, len};
    in->last_checksum = hash64_seed(body, in->last_checksum);
    if (load_u64le(at + 4 + len) != in->last_checksum) return false;
    if (!validate_record_body(in, body)) return false;
    in->validated_bytes += SNAPSHOT_FRAME_BYTES + (size_t)len;
    *more = true;
    return true;
}

static bool needs_install_job(const struct store *s)
{
    const struct snapshot_install *in = s->install;

    if (in == NULL || in->is_invalid) return false;
    if (s->install_batch.records.len > 0 && s->install_batch.is_current) return true;
    return in->validated_bytes >= BATCH_BYTES || in->has_ended;
}

enum store_install_result store_install_receive(struct store *s, struct bytes piece)
{
    struct snapshot_install *in = s->install;
    check(in != NULL);
    if (in->is_invalid) return STORE_INSTALL_INVALID;
    if (in->has_ended && piece.len > 0) in->is_invalid = true;
    check(in->has_ended || !needs_install_job(s));

    buf_put(&in->received, piece.at, piece.len);
    in->offset += piece.len;
    for (bool more = in->received.len > 0; more && !in->is_invalid;)
        in->is_invalid = !validate_next_record(in, &more);
    if (in->has_ended && in->validated_bytes != in->received.len) in->is_invalid = true;
    if (in->is_invalid) return STORE_INSTALL_INVALID;
    return in->has_ended ? STORE_INSTALL_COMPLETE : STORE_INSTALL_MORE;
}

/* ---- writing ---- */

static int write_records(const struct engine_batch *b, struct bytes records)
{
    int rc = 0;

    for (size_t at = 0; rc == 0 && at < records.len;) {
        const uint32_t len = load_u32le(records.at + at);
        const struct bytes body = {records.at + at + 4, len};
        const uint8_t kind = body.at[0];
        struct snapshot_record record;

        if (kind == SNAPSHOT_RECORD_ITEM || kind == SNAPSHOT_RECORD_PIECE) {
            check(snapshot_record_decode(body, &record));
            rc = kind == SNAPSHOT_RECORD_ITEM ? batch_put_item(b, &record)
                                              : batch_put_piece(b, &record);
        }
        at += SNAPSHOT_FRAME_BYTES + (size_t)len;
    }
    return rc;
}

/* Makes the received snapshot the shard's current data: points the root record at the snapshot's
 * generation, and lists the old generation for deletion. */
static int switch_to_snapshot(struct store_job *job, const struct engine_batch *b)
{
    struct engine_key key;

    engine_key_for_prefix(&key, 'G', job->new_gen);
    int rc = b->ops->remove(b->txn, engine_key_bytes(&key));
    if (rc == 0 && job->gen != 0) rc = batch_mark_for_sweep(b, job->gen, GEN_OBSOLETE, job->group);
    job->root.gen = job->new_gen;
    return rc == 0 ? batch_put_root(b, job->group, &job->root) : rc;
}

static int run_install_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct store_job *job = (struct store_job *)kv;
    struct engine_batch b = {.txn = txn, .ops = kv->ops, .is_new_generation = true};
    int rc = 0;

    job->new_gen = job->install_gen;
    if (job->new_gen == 0) {
        /* Before writing the first records, list the snapshot's new generation as partly received.
         * If a crash interrupts the install, that entry lets the store find and delete the data. */
        rc = batch_allocate_generation(&b, &job->new_gen);
        if (rc == 0) rc = batch_mark_for_sweep(&b, job->new_gen, GEN_PARTIAL_SNAPSHOT, job->group);
    }
    b.gen = job->new_gen;
    if (rc == 0) rc = write_records(&b, job->install_records);
    return rc == 0 && job->is_last_batch ? switch_to_snapshot(job, &b) : rc;
}

struct kv_job *store_install_job(struct store *s)
{
    struct snapshot_install *in = s->install;
    struct install_batch *batch = &s->install_batch;
    if (store_has_job(s) || !needs_install_job(s)) return NULL;

    if (batch->records.len == 0 || !batch->is_current) {
        buf_free(&s->install_batch.records);
        batch->records = in->received;
        batch->is_current = true;
        batch->is_last = in->has_ended;
        in->received = buf_new(s->config.mem);
        buf_put(&in->received, batch->records.at + in->validated_bytes,
                batch->records.len - in->validated_bytes);
        batch->records.len = in->validated_bytes;
        in->validated_bytes = 0;
    }
    struct kv_job *kv = store_begin_job(s, JOB_INSTALL, run_install_job);
    s->job->install_records = buf_bytes(&batch->records);
    s->job->is_last_batch = batch->is_last;
    root_record_copy(&s->job->root, s->config.mem, &in->root);
    return kv;
}

void install_on_job_done(struct store *s, int error)
{
    const bool is_abandoned = !s->install_batch.is_current;

    if (error != 0) {
        if (is_abandoned) buf_free(&s->install_batch.records);
        return;
    }
    buf_free(&s->install_batch.records);
    if (!is_abandoned) s->install->gen = s->job->new_gen;
    if (!s->job->is_last_batch) return;
    /* Use the snapshot even if the install was abandoned while the job ran, because the
     * job has already replaced the shard's data on disk. */
    store_reset_to_checkpoint(s, &s->job->root);
    s->has_installed = true;
    if (!is_abandoned) store_install_abort(s);
}

bool store_poll_installed(struct store *s)
{
    const bool installed = s->has_installed;

    s->has_installed = false;
    return installed;
}
