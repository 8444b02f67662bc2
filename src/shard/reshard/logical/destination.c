/* SPDX-License-Identifier: Apache-2.0 */
/* Queues, writes and confirms the logical batches of a destination. See destination.h. */
#include "shard/reshard/logical/destination.h"

#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/multi/site.h"
#include "shard/paxos/acceptor.h"
#include "shard/reshard/hooks.h"

enum {
    STEP_BYTES = 32 << 10,       /* The effects that one event loop iteration writes. */
    QUEUED_BYTES_MAX = 32 << 20, /* A fuller queue refuses batches. */
    RETRY_MS = 1,
};

struct queued_batch {
    struct queued_batch *next;
    struct stream_record record;
    struct block *block;   /* Holds the effects until they are written. */
    struct cursor effects; /* Those that are not written yet. */
    bool has_only_record;  /* `effects` is the stream record, and the rest is written. */
    size_t bytes;
    struct buf tickets; /* In MODE paxos: the u64 tickets of the writes that are not accepted. */
    /* The entry with the stream record, or 0 before it is logged. In MODE multi also its id. */
    struct log_index index;
    struct dot dot;
};

struct received_stream {
    uint64_t id;
    uint64_t received, confirmed; /* The sequence numbers of the last such batches. */
};

struct logical_destination {
    struct hmap streams; /* Maps a source's group id to its struct received_stream. */
    /* The batches that are not confirmed. `unwritten` is the first one without an index. */
    struct queued_batch *first, *unwritten, *last;
    uint64_t queued_bytes;
    enum batch_status failure; /* The reply to all batches after a failure, or 0. */
    struct failed_key failed_key;
};

/* ---- the queue ---- */

static void release_last_ticket(const struct shard *s, struct queued_batch *b)
{
    b->tickets.len -= sizeof(uint64_t);
    if (s->acceptor != NULL)
        paxos_ticket_release(s->acceptor->core, load_u64le(b->tickets.at + b->tickets.len));
}

static void free_first_batch(const struct shard *s, struct logical_destination *d)
{
    struct queued_batch *b = d->first;

    d->first = b->next;
    d->queued_bytes -= b->bytes;
    while (b->tickets.len > 0)
        release_last_ticket(s, b);
    buf_free(&b->tickets);
    block_unref(b->block);
    mem_free(s->config.mem, b, sizeof *b);
}

void logical_destination_free(struct shard *s)
{
    struct logical_destination *d = s->reshard.destination;
    uint64_t at = 0;

    if (d == NULL) return;
    while (d->first != NULL)
        free_first_batch(s, d);
    for (struct received_stream *x; (x = hmap_next_value(&d->streams, &at)) != NULL;)
        mem_free(s->config.mem, x, sizeof *x);
    hmap_free(&d->streams);
    mem_free(s->config.mem, d, sizeof *d);
    s->reshard.destination = NULL;
}

static struct queued_batch *append_batch(struct shard *s, const struct stream_record *record)
{
    struct logical_destination *d = s->reshard.destination;
    struct queued_batch *b = mem_alloc_zeroed(s->config.mem, sizeof *b);

    b->record = *record;
    b->tickets = buf_new(s->config.mem);
    *(d->first == NULL ? &d->first : &d->last->next) = b;
    d->last = b;
    if (d->unwritten == NULL) d->unwritten = b;
    return b;
}

/* A large batch stays in the block in which it has arrived. */
static void queue_batch(struct shard *s, const struct reshard_batch *batch, struct block *block)
{
    struct queued_batch *b = append_batch(s, &batch->record);
    const size_t header_bytes = batch_header_bytes(&batch->record);
    struct bytes effects = {batch->logged.at + header_bytes,
                            batch->logged.len - header_bytes + batch->merged.len};

    if (block != NULL && effects.len >= BLOCK_BYTES_MIN) {
        b->block = block_ref(block);
    } else if (effects.len > 0) {
        struct buf copy = buf_new(s->config.mem);
        buf_put(&copy, effects.at, effects.len);
        b->block = block_from_buf(&copy);
        effects = buf_bytes(&b->block->bytes);
    }
    if (effects.len > 0) b->effects = cursor_of(effects);
    b->bytes = sizeof *b + effects.len;
    s->reshard.destination->queued_bytes += b->bytes;
}

/* ---- receiving ---- */

/* Returns the state of the batch's stream, or NULL if that stream cannot be continued. */
static struct received_stream *find_stream(struct shard *s, const struct stream_record *next)
{
    struct hmap *streams = &s->reshard.destination->streams;
    struct received_stream *x = hmap_find(streams, next->source.v);
    struct stream_record stored = {.id = next->id};
    struct log_index change;

    if (x != NULL) return x->id == next->id ? x : NULL;
    const bool has_record = destination_find_stream(s, next->source, &stored, &change);
    if (stored.id != next->id || (has_record && !mode_has(s, CAPABILITY_LEADER))) return NULL;
    x = mem_alloc(s->config.mem, sizeof *x);
    *x = (struct received_stream){.id = next->id, .received = stored.sequence};
    (void)hmap_put(streams, next->source.v, x);
    /* Log the earlier leader's record again, to confirm it like any other batch. */
    if (has_record) (void)append_batch(s, &stored);
    return x;
}

struct shard_import_result logical_receive_batch(struct shard *s, const struct reshard_batch *batch,
                                                 struct block *block, bool has_space)
{
    const struct stream_record *next = &batch->record;

    if (s->reshard.destination == NULL) {
        s->reshard.destination = mem_alloc_zeroed(s->config.mem, sizeof *s->reshard.destination);
        s->reshard.destination->streams = hmap_new(s->config.mem);
    }
    struct logical_destination *d = s->reshard.destination;
    if (d->failure != 0)
        return (struct shard_import_result){.status = d->failure, .key = d->failed_key};
    struct received_stream *x = find_stream(s, next);
    if (x == NULL) return (struct shard_import_result){.status = BATCH_CONFLICT};
    if (next->sequence > x->received) {
        if (s->storage.disk_full) return (struct shard_import_result){.status = BATCH_NO_SPACE};
        if (next->sequence > x->received + 1 || !has_space || d->queued_bytes > QUEUED_BYTES_MAX)
            return (struct shard_import_result){.status = BATCH_REFUSED, .sequence = x->received};
        queue_batch(s, batch, block);
        x->received++;
    }
    return (struct shard_import_result){.status = BATCH_COMMITTED,
                                        .sequence = x->received,
                                        .term = s->leader_term,
                                        .logical_source = next->source};
}

/* ---- confirming ---- */

/* The copy also waits for every connected replica. A slower one would otherwise fall behind, and
 * could not serve for a long time after the cutover. */
static bool is_at_other_sites(const struct shard *s, const struct queued_batch *b)
{
    const struct causal *core = s->site->causal;
    const uint32_t n_acks = causal_count_acks(core, b->dot);
    struct causal_peer_status peer;
    uint32_t n_connected = 0;

    if (IS_MUTANT(s->config.mutant, reshard_confirms_alone)) return true;
    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &peer); i++)
        n_connected += peer.is_connected && peer.has_same_members;
    if (n_acks == 0 && meta_shard(s->config.meta, s->config.group)->n_voters > 1) return false;
    return n_acks >= n_connected || (b->record.flags & STREAM_IS_END) != 0;
}

/* A write is lost only if another server has acquired its hash slot, or the members have changed.
 * The later writes to the slot would then be out of order, so the attempt fails. */
static bool are_writes_accepted(const struct shard *s, struct queued_batch *b)
{
    while (b->tickets.len > 0) {
        const uint64_t ticket = load_u64le(b->tickets.at + b->tickets.len - sizeof ticket);
        const enum paxos_outcome outcome = paxos_ticket_outcome(s->acceptor->core, ticket);

        if (outcome != PAXOS_AGREED && outcome != PAXOS_PENDING)
            s->reshard.destination->failure = BATCH_CONFLICT;
        if (outcome != PAXOS_AGREED && !IS_MUTANT(s->config.mutant, reshard_confirms_alone))
            return false;
        release_last_ticket(s, b);
    }
    return true;
}

static bool is_batch_safe(const struct shard *s, struct queued_batch *b)
{
    if (b->index.v == 0 || s->applied.v < b->index.v) return false;
    return BY_MODE(s->mode_column, destination_has_enough_copies(s, b->index, b->record.flags),
                   is_at_other_sites(s, b), are_writes_accepted(s, b));
}

enum shard_condition_state logical_batch_state(const struct shard *s,
                                               const struct shard_import_result *import)
{
    struct logical_destination *d = s->reshard.destination;

    if (d == NULL) return CONDITION_LOST;
    while (d->first != NULL && is_batch_safe(s, d->first)) {
        struct received_stream *x = hmap_find(&d->streams, d->first->record.source.v);
        x->confirmed = d->first->record.sequence;
        free_first_batch(s, d);
    }
    const struct received_stream *x = hmap_find(&d->streams, import->logical_source.v);
    if (x == NULL || d->failure != 0) return CONDITION_LOST;
    return x->confirmed >= import->sequence ? CONDITION_MET : CONDITION_PENDING;
}

/* ---- writing ---- */

/* Makes the stream record the only effect that is left to write. As the first effect of its entry,
 * the record is synced by every replica (R4 in reshard.h). */
static void continue_with_record(struct shard *s, struct queued_batch *b)
{
    struct buf encoded = buf_new(s->config.mem);

    stream_record_encode(&encoded, &b->record);
    block_unref(b->block);
    b->block = block_from_buf(&encoded);
    b->effects = cursor_of(buf_bytes(&b->block->bytes));
    b->has_only_record = true;
}

/* Logs the next entry of the first unwritten batch. Returns false if the replica must wait. */
static bool write_next_entry(struct shard *s, int64_t *budget_bytes)
{
    struct logical_destination *d = s->reshard.destination;
    struct queued_batch *b = d->unwritten;

    if (shard_check_can_log(s) != SHARD_ACCEPTED) return false;
    if (b->effects.at == b->effects.end) continue_with_record(s, b);
    struct logical_write w = {.effects = b->effects, .budget_bytes = *budget_bytes};
    const enum logical_write_result result = logical_write_entry(s, &w);
    if (w.ticket != 0) buf_put_u64(&b->tickets, w.ticket);
    if (result == LOGICAL_WAITS && s->acceptor != NULL) logical_acquire_slots(s, b->effects);
    if (result == LOGICAL_CORRUPT) d->failure = BATCH_CONFLICT;
    if (result == LOGICAL_UNSUITABLE) {
        d->failure = BATCH_UNSUITABLE;
        d->failed_key = failed_key_of(w.key);
    }
    if (result != LOGICAL_WRITTEN) return false;
    b->effects = w.effects;
    *budget_bytes = w.budget_bytes;
    if (!b->has_only_record) return true;
    b->index = s->next_entry.index;
    if (s->site != NULL) b->dot = s->site->stamp.dot;
    d->unwritten = b->next;
    return true;
}

void logical_apply_batches(struct shard *s, struct shard_out *out)
{
    struct logical_destination *d = s->reshard.destination;
    int64_t budget_bytes = STEP_BYTES;

    if (meta_reshard_role(s->config.meta, s->config.group) != RESHARD_ROLE_DESTINATION) {
        logical_destination_free(s);
        return;
    }
    while (d->unwritten != NULL && d->failure == 0) {
        if (budget_bytes > 0 && write_next_entry(s, &budget_bytes)) continue;
        out->wake.ns = s->now.ns + (budget_bytes > 0 ? RETRY_MS * NS_PER_MS : 0);
        return;
    }
}
