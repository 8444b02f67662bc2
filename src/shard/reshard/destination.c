/* SPDX-License-Identifier: Apache-2.0 */
/* Logs the batches in a destination, and decides when the destination may serve. */
#include "shard/reshard/destination.h"

#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/evict/access.h"
#include "shard/mirror/mirror.h"
#include "shard/reshard/former_log.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/logical_ops.h"
#include "shard/txn/hooks.h"
#include "shard/txn/lock_move.h"

/* ---- stream records ---- */

bool destination_find_stream(struct shard *s, struct group_id source, struct stream_record *out,
                             struct log_index *change)
{
    uint8_t buffer[STREAM_KEY_BYTES];
    const struct bytes key = stream_record_key(buffer, source);
    struct item item;

    if (!store_find_system_item(s->store, key, &item)) return false;
    check(stream_record_decode(key, item.value, out));
    *change = item.changed_at_index;
    return true;
}

/* The sums over a destination's stream records. */
struct stream_summary {
    uint32_t n_streams;
    uint64_t requests;
    struct log_index last_change;
    uint8_t flags; /* The flags that any record has. */
};

static struct stream_summary summarize_streams(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_RESHARD);
    struct stream_summary sum = {0};
    struct stream_record record;
    struct bytes key;
    struct item item;

    while (store_walk(s->store, &w, &key, &item)) {
        if (!stream_record_decode(key, item.value, &record)) continue;
        sum.n_streams++;
        sum.requests += record.request_ids_max;
        sum.flags |= record.flags;
        if (item.changed_at_index.v > sum.last_change.v) sum.last_change = item.changed_at_index;
    }
    return sum;
}

uint64_t shard_reshard_last_end_round(struct shard *s, struct group_id source)
{
    struct stream_record record;
    struct log_index change;

    return destination_find_stream(s, source, &record, &change) ? record.round : 0;
}

/* ---- when the destination serves ---- */

static bool has_all_end_batches(struct shard *s, const struct reshard_origin *origin)
{
    struct stream_record record;
    struct log_index change;

    if (origin->round == 0) return false;
    /* Stop waiting after a forced failover or a recovery. Either may have lost a source's last
     * batch (END), which is never resent after the cutover. */
    if (term_epoch(s->applied_term) > 0 || IS_MUTANT(s->config.mutant, reshard_serves_early))
        return true;
    /* A majority had all data before the cutover, and every request asks a majority. */
    if (mode_has(s, CAPABILITY_QUORUM_READS)) return true;
    for (uint32_t i = 0; i < origin->sources.n; i++) {
        if (!destination_find_stream(s, origin->sources.at[i], &record, &change)) return false;
        if (change.v > s->applied.v || record.round == 0) return false;
        if (record.round != origin->round && !IS_MUTANT(s->config.mutant, reshard_counts_old_end))
            return false;
    }
    return true;
}

void destination_update_importing(struct shard *s)
{
    const struct meta *m = s->config.meta;
    struct shard_reshard *r = &s->reshard;
    struct reshard_origin origin;

    if (m == NULL || s->config.group.v == META_GROUP) {
        r->is_complete = true;
        return;
    }
    const bool has_origin = meta_reshard_find_origin(m, s->config.group, &origin);
    r->importing = has_origin && !has_all_end_batches(s, &origin);
    if (r->importing) {
        if (s->locks.term.v != 0) lock_reset_state(s);
        return;
    }

    /* The metadata may have no record of this shard's sources (origin): the resharding was
     * cancelled, or, after a restart, the metadata is still older than the shard. */
    const struct meta_shard *record = meta_shard(m, s->config.group);
    const struct stream_summary sum = summarize_streams(s);
    r->is_complete = has_origin || (record != NULL && !meta_reshard_is_staged(m, record)) ||
                     meta_reshard_successor_keyspace(m, s->config.group) != 0;
    r->importing = !r->is_complete && sum.n_streams > 0;
    r->n_streams = sum.n_streams;
    r->inherited_requests = sum.requests;
    r->last_record_index = sum.last_change;
}

bool shard_reshard_is_importing(const struct shard *s)
{
    return s->reshard.importing;
}

bool shard_reshard_get_import_end(struct shard *s, struct log_index *out)
{
    struct reshard_origin origin;
    struct stream_record end;
    struct log_index change;
    uint32_t n_ends = 0;

    out->v = 0;
    if (!meta_reshard_find_origin(s->config.meta, s->config.group, &origin)) return false;
    for (uint32_t i = 0; i < origin.sources.n; i++) {
        if (!destination_find_stream(s, origin.sources.at[i], &end, &change)) continue;
        n_ends += end.round == origin.round && (end.flags & STREAM_IS_END) != 0;
        if (change.v > out->v) *out = change;
    }
    return n_ends == origin.sources.n;
}

struct log_index shard_reshard_last_record_index(const struct shard *s)
{
    return s->reshard.last_record_index;
}

static bool is_source_of(const struct shard *s, struct group_id source)
{
    struct reshard_origin origin;

    if (!meta_reshard_find_origin(s->config.meta, s->config.group, &origin)) return false;
    for (uint32_t i = 0; i < origin.sources.n; i++)
        if (origin.sources.at[i].v == source.v) return true;
    return false;
}

/* Returns whether a MODE paxos replica may lack the END or the history of `source`. The histories
 * precede the ENDs, but below feature level 6 a replica may have missed any of those writes. */
static bool may_miss_source_items(struct shard *s, struct group_id source)
{
    struct log_index end;

    return mode_has(s, CAPABILITY_QUORUM_READS) &&
           (!former_log_exists(s, source) || !shard_reshard_get_import_end(s, &end));
}

/* Checks a position without the items about its shard, which `cutover` has replaced. `cutover` is
 * NULL after an ADOPT. */
static enum shard_position_state check_without_items(struct shard *s,
                                                     const struct meta_cutover *cutover,
                                                     const struct shard_position *p)
{
    if (cutover == NULL || policy_mode_has(cutover->source_mode, CAPABILITY_MERGES_WRITES))
        /* After a resharding below feature level 6, no replica may have the items. New sessions
         * keep getting positions in the source of an ADOPT, and must not wait forever. */
        return s->mode->slots->has_fetched_source_items(s) ? POSITION_REACHED
                                                           : POSITION_NOT_REACHED;
    return p->is_committed && term_epoch(p->term) >= cutover->epoch ? POSITION_REACHED
                                                                    : POSITION_NOT_REACHED;
}

/* The source's leader that sent the last batch (END) had every entry of its own term, and every
 * committed entry of its epoch. A later leader's log contains the seal, and thus every entry that
 * END covers. Any other client position must be checked against the source's term history. */
enum shard_position_state shard_reshard_check_position(struct shard *s, struct group_id source,
                                                       const struct shard_position *p)
{
    const struct meta_cutover *cutover = meta_reshard_cutover_of_source(s->config.meta, source);
    const bool is_direct = is_source_of(s, source);
    struct stream_record end;
    struct log_index change;

    if (p->index.v == 0) return POSITION_REACHED;
    if (s->reshard.importing) return POSITION_NOT_REACHED;
    if (!is_direct && !meta_reshard_is_ancestor(s->config.meta, source, s->config.group))
        return POSITION_REACHED;
    if (may_miss_source_items(s, source)) return check_without_items(s, cutover, p);
    if (cutover != NULL && policy_mode_has(cutover->source_mode, CAPABILITY_MERGES_WRITES))
        return former_log_has_lost_write(s, source, p) ? POSITION_LOST : POSITION_REACHED;
    if (!is_direct) return former_log_has_position(s, source, p) ? POSITION_REACHED : POSITION_LOST;
    if (!destination_find_stream(s, source, &end, &change) || (end.flags & STREAM_IS_END) == 0)
        return POSITION_LOST;
    if (p->term.v >= end.term.v || former_log_has_position(s, source, p)) return POSITION_REACHED;
    return p->is_committed && term_epoch(p->term) == term_epoch(end.term) &&
                   p->index.v <= end.index.v
               ? POSITION_REACHED
               : POSITION_LOST;
}

/* ---- logging a batch ---- */

/* Makes `effects` the beginning of the current entry, and stages them. A large batch stays
 * in its block. */
static void stage_effects_unchanged(struct shard *s, struct bytes effects, struct block *block)
{
    struct effect e;

    if (block != NULL && effects.len >= BLOCK_BYTES_MIN) {
        s->next_entry.block = block_ref(block);
        s->next_entry.in_place = effects;
    } else {
        buf_put(&s->next_entry.buf, effects.at, effects.len);
    }
    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;) {
        e.block = s->next_entry.block;
        store_stage(s->store, s->next_entry.index, &e);
        if (s->evict.access_history != NULL) access_record_effect(s, &e);
        if (s->config.work != NULL) s->config.work->emitted++;
    }
    s->absent.last_delete_index = s->next_entry.index;
}

static void merge_system_items(struct shard *s, struct bytes effects)
{
    struct effect e;
    struct item old;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;) {
        const bool exists = store_find_system_item(s->store, e.key, &old);
        if (e.kind == EFFECT_PUT) e.flags = EFFECT_SYSTEM | (exists ? 0 : EFFECT_CREATED);
        if (e.kind == EFFECT_PUT || exists) s->ops->emit_effect(s, &e);
    }
}

static void merge_end_batch(struct shard *s, const struct stream_record *end)
{
    if (policy_supports_locks(&s->config.meta->planned.policy))
        lock_inherit_token(s, end->last_token);
    if ((end->flags & STREAM_HAS_WRITE_RECORD) == 0 && !mirror_has_write_record(s)) return;
    mirror_set_write_record(s, (summarize_streams(s).flags & STREAM_CLIENT_WROTE) != 0);
}

static void log_batch(struct shard *s, const struct reshard_batch *batch, struct block *block)
{
    s->ops->begin_entry(s, s->wall);
    stage_effects_unchanged(s, batch->logged, block);
    merge_system_items(s, batch->merged);
    if ((batch->record.flags & STREAM_IS_END) != 0) merge_end_batch(s, &batch->record);
    shard_end_entry(s);
}

/* Logs the first batch of a new leader's stream, which replaces the stream `old`. The position of
 * `old` is kept for resuming (resume.h). Returns the new stream record. */
static struct stream_record log_takeover(struct shard *s, const struct stream_record *old,
                                         const struct stream_record *first)
{
    struct stream_record record = *first;
    struct buf head = buf_new(s->config.mem);
    uint8_t key[STORE_DELETED_TREE_KEY_BYTES];

    record.flags = STREAM_IS_TAKEOVER | (first->flags & STREAM_IS_COPY);
    record.position = old->position;
    record.position.has_partial_tree = false;
    stream_record_encode(&head, &record);
    if (old->position.has_partial_tree &&
        !IS_MUTANT(s->config.mutant, reshard_keeps_partial_tree)) {
        const struct effect dead = store_deleted_tree_effect(
            key, imported_tree_id(old->source, old->position.n_trees));
        effect_encode(&head, &dead);
    }
    s->ops->begin_entry(s, s->wall);
    stage_effects_unchanged(s, buf_bytes(&head), NULL);
    shard_end_entry(s);
    buf_free(&head);
    return record;
}

/* Returns whether the record describes a source's last batch (END) that a cutover has used or may
 * still use. The destination must check this, because a restarted source may have outdated
 * metadata. */
static bool is_end_still_needed(const struct shard *s, const struct stream_record *record)
{
    return record->round != 0 && !IS_MUTANT(s->config.mutant, reshard_replaces_end) &&
           meta_reshard_round_state(s->config.meta, record->source, record->round, BYTES_OF("")) !=
               RESHARD_ROUND_ABANDONED;
}

/* Returns why the batch `next` of another stream cannot replace the stream of `last`, or
 * BATCH_COMMITTED if it can. A deposed leader is only refused, because BATCH_CONFLICT would
 * restart the attempt. */
static enum batch_status check_takeover(const struct shard *s, const struct stream_record *last,
                                        const struct stream_record *next)
{
    if (!last->has_position || !next->has_position) return BATCH_CONFLICT;
    if (next->term.v < last->term.v || is_end_still_needed(s, last)) return BATCH_REFUSED;
    return next->term.v > last->term.v && next->sequence == 1 ? BATCH_COMMITTED : BATCH_CONFLICT;
}

struct shard_import_result shard_import_batch(struct shard *s, const struct reshard_batch *batch,
                                              struct block *block, bool has_space)
{
    const struct stream_record *next = &batch->record;
    struct stream_record last = {.id = next->id};
    struct log_index change = {0};

    if (!s->is_ready) return (struct shard_import_result){.status = BATCH_NOT_LEADER};
    if (!s->reshard.importing) destination_update_importing(s);
    if (((next->flags & STREAM_IS_LOGICAL) != 0) != s->config.meta->reshard.is_logical)
        return (struct shard_import_result){.status = BATCH_CONFLICT};
    if (s->config.meta->reshard.is_logical)
        return s->logical->receive_batch(s, batch, block, has_space);
    (void)destination_find_stream(s, next->source, &last, &change);
    const bool takes_over = last.id != next->id;
    if (takes_over) {
        const enum batch_status status = check_takeover(s, &last, next);
        if (status != BATCH_COMMITTED) return (struct shard_import_result){.status = status};
        last.sequence = 0;
    }
    const bool bug_repeats = IS_MUTANT(s->config.mutant, reshard_batch_twice) &&
                             next->sequence > 1 && next->sequence <= last.sequence;
    if (next->sequence > last.sequence || bug_repeats) {
        if (s->storage.disk_full) return (struct shard_import_result){.status = BATCH_NO_SPACE};
        if (next->sequence > last.sequence + 1 || !has_space ||
            shard_check_can_log(s) != SHARD_ACCEPTED)
            return (struct shard_import_result){.status = BATCH_REFUSED, .sequence = last.sequence};
        if (!takes_over) log_batch(s, batch, block);
        last = takes_over ? log_takeover(s, &last, next) : *next;
        change = s->next_entry.index;
    }
    return (struct shard_import_result){.status = BATCH_COMMITTED,
                                        .sequence = last.sequence,
                                        .term = s->leader_term,
                                        .index = change,
                                        .flags = last.flags,
                                        .has_position = last.has_position && last.sequence == 1,
                                        .position = last.position};
}

/* Returns whether enough followers have the entry for the ACK option that applies after the
 * cutover. That can be more than a majority of the voters. */
static bool meets_planned_ack(const struct shard *s, struct log_index index)
{
    const uint16_t n_voters = shard_raft_status(s).config.n_voters;
    const struct raft_rules rules = meta_raft_rules(&s->config.meta->planned.policy, n_voters);
    uint32_t followers = 0, copies = 0;
    struct raft_peer_status peer;

    for (uint32_t i = 0; rules.replies_before_commit && raft_get_peer_status(s->raft, i, &peer);
         i++) {
        if (!peer.voter && n_voters > 1) continue;
        followers++;
        copies += peer.match.v >= index.v;
    }
    return copies >= followers || copies >= rules.ack;
}

bool destination_has_enough_copies(const struct shard *s, struct log_index index, uint8_t flags)
{
    if ((flags & STREAM_IS_END) != 0) return meets_planned_ack(s, index);
    return (flags & STREAM_IS_COPY) == 0 || copy_replication_has_reached(s, index);
}

enum shard_condition_state shard_import_state(const struct shard *s,
                                              const struct shard_import_result *import)
{
    if (s->leader_term.v != import->term.v) return CONDITION_LOST;
    if (import->logical_source.v != 0) return s->logical->batch_state(s, import);
    if (s->applied.v < import->index.v) return CONDITION_PENDING;
    return destination_has_enough_copies(s, import->index, import->flags) ? CONDITION_MET
                                                                          : CONDITION_PENDING;
}
