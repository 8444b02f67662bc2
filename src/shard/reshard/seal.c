/* SPDX-License-Identifier: Apache-2.0 */
/* The seal of a source, and the requests and keys that the seal covers (R1 in reshard.h).
 * The seal is a system item, so it is replicated and survives a leader change:
 *
 *    key    u8 SYSTEM_RESHARD
 *    value  u8 format 1, u64 round, the prefix of an ADOPT (empty for all keys)
 *
 * The source of an ADOPT keeps its request ids, and must recognize the ids from before the
 * cutover (txn/dedup.c). The entry with the seal therefore also writes a "mark", which is a
 * stream record (batch.h) that names the shard itself as the source. The mark has the seal's
 * round, and stays after the seal is removed.
 *
 * The final entry (R7) is a PUT of another system item. A FLUSH follows, except in a shard without
 * a leader, whose change feed reads the keys:
 *
 *    key    u8 SYSTEM_RESHARD, u8 0
 *    value  u8 format 1 */
#include "base/mutation.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"
#include "shard/reshard/hooks.h"
#include "shard/txn/hooks.h"
#include "store/readers/export.h"

enum { SEAL_FORMAT = 1 };
/* The round of a dropped shard's seal. The metadata never shows this round as abandoned. */
#define ROUND_OF_DROP UINT64_MAX

static const uint8_t seal_key_bytes[] = {SYSTEM_RESHARD};
static const uint8_t final_key_bytes[] = {SYSTEM_RESHARD, 0};
static const struct bytes seal_key = {seal_key_bytes, sizeof seal_key_bytes};
static const struct bytes final_key = {final_key_bytes, sizeof final_key_bytes};

/* The WAL and the storage engine have checksums, so a malformed value is a bug and
 * aborts. */
static void decode_seal(struct bytes value, struct shard_seal *out)
{
    struct cursor in = cursor_of(value);
    uint8_t format = 0;

    check(get_u8(&in, &format) && format == SEAL_FORMAT && get_u64(&in, &out->round));
    out->prefix = (struct bytes){in.at, cursor_remaining(&in)};
}

bool shard_reshard_find_seal(struct shard *s, struct shard_seal *out)
{
    struct item item;

    if (!s->reshard.may_be_sealed || !store_find_system_item(s->store, seal_key, &item))
        return false;
    decode_seal(item.value, out);
    out->index = item.changed_at_index;
    return true;
}

void seal_on_effect(struct shard *s, const struct effect *e)
{
    if (!bytes_equal(e->key, seal_key)) return;
    s->reshard.may_be_sealed = true;
    s->reshard.is_complete = false;
}

/* ---- logging ---- */

static void append_adopt_mark(struct shard *s, uint64_t round, struct buf *effects)
{
    struct stream_record mark = {.source = s->config.group};
    struct log_index change;

    (void)destination_find_stream(s, mark.source, &mark, &change);
    mark.sequence++;
    mark.round = round;
    stream_record_encode(effects, &mark);
}

/* Logs `e`, followed by a mark unless `mark_round` is 0. */
static struct log_index log_seal_effect(struct shard *s, const struct effect *e,
                                        uint64_t mark_round)
{
    struct buf effects = buf_new(s->config.mem);
    struct shard_reply_condition condition;

    effect_encode(&effects, e);
    if (mark_round != 0) append_adopt_mark(s, mark_round, &effects);
    const enum shard_refusal refusal = s->ops->propose_effects(s, buf_bytes(&effects), &condition);
    buf_free(&effects);
    return refusal == SHARD_ACCEPTED ? condition.index : (struct log_index){0};
}

static struct log_index log_seal(struct shard *s, uint64_t round, struct bytes prefix)
{
    struct buf value = buf_new(s->config.mem);
    struct shard_seal old;

    buf_put_u8(&value, SEAL_FORMAT);
    buf_put_u64(&value, round);
    buf_put(&value, prefix.at, prefix.len);
    const struct effect e = system_item_put(seal_key, buf_bytes(&value),
                                            !shard_reshard_find_seal(s, &old));
    const struct log_index index = log_seal_effect(s, &e, prefix.len > 0 ? round : 0);
    buf_free(&value);
    return index;
}

struct log_index seal_log_current_round(struct shard *s)
{
    const struct meta *m = s->config.meta;

    return log_seal(s, m->reshard.round, meta_reshard_adopted_prefix(m));
}

/* Returns a finished ADOPT whose seal never reached this log, or NULL. */
static const struct meta_cutover *find_missed_adoption(struct shard *s)
{
    return meta_reshard_next_adoption(s->config.meta, s->config.group,
                                      shard_reshard_last_end_round(s, s->config.group));
}

bool shard_reshard_restore_seal(struct shard *s)
{
    struct shard_seal seal;

    const struct meta_cutover *c = s->is_ready ? find_missed_adoption(s) : NULL;
    if (c == NULL) return false;
    const struct bytes prefix = bytes_of_str(meta_keyspace(s->config.meta, c->keyspace)->name.at);
    /* A replica without a leader may still have the seal of an earlier round of this ADOPT. */
    if (shard_reshard_find_seal(s, &seal) &&
        (mode_has(s, CAPABILITY_LEADER) || !bytes_equal(seal.prefix, prefix)))
        return false;
    return log_seal(s, c->round, prefix).v != 0;
}

bool seal_is_missing(struct shard *s)
{
    return !mode_has(s, CAPABILITY_LEADER) && s->config.meta != NULL &&
           find_missed_adoption(s) != NULL;
}

/* Logs the removal of a MODE paxos seal. The fence of a cutover stays, because a replica that has
 * missed the round may use the old epoch for any length of time. */
static struct log_index log_acceptor_unseal(struct shard *s, const struct effect *e,
                                            const struct shard_seal *seal)
{
    struct shard_reply_condition condition;

    if (shard_check_can_log(s) != SHARD_ACCEPTED) return (struct log_index){0};
    struct buf effects = buf_new(s->config.mem);
    effect_encode(&effects, e);
    if (meta_reshard_round_state(s->config.meta, s->config.group, seal->round, seal->prefix) !=
        RESHARD_ROUND_CUT_OVER)
        s->mode->slots->remove_fence(s, seal->round, &effects);
    const enum shard_refusal refusal = s->ops->propose_effects(s, buf_bytes(&effects), &condition);
    check(refusal == SHARD_ACCEPTED);
    buf_free(&effects);
    return condition.index;
}

bool shard_reshard_unseal(struct shard *s)
{
    const struct effect e = {.kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = seal_key};
    struct shard_seal seal;

    if (!shard_reshard_find_seal(s, &seal)) return s->reshard.unseal_index.v <= s->applied.v;
    const struct log_index index = mode_owns_slots(s) ? log_acceptor_unseal(s, &e, &seal)
                                                      : log_seal_effect(s, &e, 0);
    if (index.v != 0) s->reshard.unseal_index = index;
    return false;
}

/* ---- the final entry ---- */

struct log_index shard_reshard_final_index(struct shard *s)
{
    struct item item;

    return s->reshard.may_be_sealed && store_find_system_item(s->store, final_key, &item)
               ? item.changed_at_index
               : (struct log_index){0};
}

bool shard_reshard_has_applied_final(struct shard *s)
{
    const struct log_index final = shard_reshard_final_index(s);

    return final.v != 0 && final.v <= s->applied.v;
}

bool seal_final_entry_is_next(const struct shard *s)
{
    struct raft_entry entry;
    struct effect e;

    if (!s->reshard.may_be_sealed || !mode_has(s, CAPABILITY_LEADER) ||
        !raft_entry_at(s->raft, (struct log_index){s->applied.v + 1}, &entry) ||
        entry.kind != RAFT_COMMAND)
        return false;
    struct cursor in = entry_effects_cursor(entry.payload, NULL);
    return effect_decode(&in, &e) == EFFECT_OK && (e.flags & EFFECT_SYSTEM) != 0 &&
           bytes_equal(e.key, final_key);
}

bool seal_keeps_old_keys(const struct shard *s)
{
    return s->config.needs_old_keys != NULL &&
           s->config.needs_old_keys(s->config.ctx, s->config.group);
}

bool seal_delays_final_entry(const struct shard *s)
{
    struct term term;

    /* An interrupted checkpoint may already have deleted a part of the keys. */
    if (s->leader_term.v != 0 || !seal_final_entry_is_next(s) ||
        store_partial_checkpoint_index(s->store, &term).v > s->applied.v)
        return false;
    /* The final entry can arrive before the metadata that names the new shards. */
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    if (record != NULL && !meta_shard_is_dropped(record) &&
        meta_reshard_cutover_of_source(s->config.meta, s->config.group) == NULL)
        return true;
    return seal_keeps_old_keys(s);
}

bool shard_reshard_log_final(struct shard *s)
{
    static const uint8_t format = SEAL_FORMAT;
    struct shard_reply_condition condition;
    struct shard_seal seal;
    const struct meta_cutover *c = meta_reshard_cutover_of_source(s->config.meta, s->config.group);
    const bool is_dropped = meta_shard_is_dropped(meta_shard(s->config.meta, s->config.group));

    if (!s->is_ready || (c == NULL && !is_dropped) || shard_reshard_final_index(s).v != 0)
        return false;
    if (c == NULL && !shard_reshard_find_seal(s, &seal) &&
        log_seal(s, ROUND_OF_DROP, BYTES_OF("")).v == 0)
        return false;
    /* `sennit recover` may have continued from a log that ends before the seal. The new
     * seal uses the cutover's round, because recovery advances the current round, and a seal
     * for that round would count as abandoned. */
    if (c != NULL && (!shard_reshard_find_seal(s, &seal) || seal.prefix.len > 0))
        return log_seal(s, c->round, BYTES_OF("")).v != 0;
    /* A recovered log can also have prepared transactions. Wait for them, because their commits
     * still write keys. */
    uint32_t n_prepared;
    (void)shard_txn_count(s, &n_prepared);
    if (n_prepared > 0) return false;

    struct buf effects = buf_new(s->config.mem);
    const struct effect e = system_item_put(final_key, (struct bytes){&format, 1}, true);
    effect_encode(&effects, &e);
    if (mode_has(s, CAPABILITY_LEADER))
        effect_encode(&effects, &(struct effect){.kind = EFFECT_FLUSH});
    const enum shard_refusal refusal = s->ops->propose_effects(s, buf_bytes(&effects), &condition);
    buf_free(&effects);
    return refusal == SHARD_ACCEPTED;
}

/* ---- what the seal covers ---- */

/* Returns whether the seal belongs to an ADOPT whose cutover this server knows of. */
static bool is_adopted(const struct shard *s, const struct shard_seal *seal)
{
    return seal->prefix.len > 0 && s->config.meta != NULL &&
           meta_reshard_round_state(s->config.meta, s->config.group, seal->round, seal->prefix) ==
               RESHARD_ROUND_CUT_OVER;
}

bool seal_awaits_cleanup(struct shard *s)
{
    struct shard_seal seal;

    return (shard_reshard_find_seal(s, &seal) && is_adopted(s, &seal)) ||
           find_missed_adoption(s) != NULL;
}

bool seal_awaits_metadata(struct shard *s)
{
    const uint64_t round = shard_reshard_last_end_round(s, s->config.group);

    return round != 0 && s->config.meta != NULL &&
           meta_reshard_round_state(s->config.meta, s->config.group, round, BYTES_OF("")) ==
               RESHARD_ROUND_OPEN;
}

bool shard_reshard_awaits_adoption(struct shard *s)
{
    struct shard_seal seal;

    if (!shard_reshard_find_seal(s, &seal))
        return s->reshard.may_be_sealed && seal_awaits_metadata(s);
    return seal.prefix.len > 0 && !is_adopted(s, &seal);
}

/* Returns whether the request may use keys that it does not name. A backup begins with a
 * request that has neither commands nor keys. */
static bool visits_any_key(const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++) {
        const struct command *c = q->commands[i];
        if ((c->flags & CF_FANOUT) != 0 || command_uses_undeclared_keys(c) ||
            c->id == COMMAND_LOCK_LIST)
            return true;
    }
    return q->n_commands == 0 && q->n_watches == 0;
}

static bool names_covered_key(const struct shard_seal *seal, const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_watches; i++)
        if (prefix_covers_key(seal->prefix, q->watches[i].key)) return true;
    for (uint32_t i = 0; i < q->n_commands; i++)
        for (uint32_t at = 0;
             (at = command_next_key(q->commands[i], at, q->args[i], q->n_args[i])) != 0;)
            if (prefix_covers_key(seal->prefix, q->args[i][at])) return true;
    return false;
}

/* After the cutover of an ADOPT, scans and backups skip the adopted keys, and scripts find
 * that those keys belong to other shards. */
bool seal_blocks_request(struct shard *s, const struct shard_request *q)
{
    struct shard_seal seal;

    if (s->reshard.may_be_sealed && seal_is_missing(s)) return true;
    if (!shard_reshard_find_seal(s, &seal))
        return s->reshard.may_be_sealed && visits_any_key(q) && seal_awaits_metadata(s);
    /* A fence stops all writes, so requests for other keys must not start either. */
    if (mode_owns_slots(s) && (!is_adopted(s, &seal) || s->mode->slots->is_fenced(s))) return true;
    if (IS_MUTANT(s->config.mutant, reshard_flush_after_end) && q->n_commands == 1 &&
        (q->commands[0]->flags & CF_FANOUT) != 0 && (q->commands[0]->flags & CF_WRITE) != 0)
        return false;
    return seal.prefix.len == 0 || (visits_any_key(q) && !is_adopted(s, &seal)) ||
           names_covered_key(&seal, q);
}

bool seal_stops_cleanup(struct shard *s)
{
    struct shard_seal seal;

    return !mode_has(s, CAPABILITY_LEADER) && s->reshard.may_be_sealed &&
           (shard_reshard_find_seal(s, &seal) || seal_is_missing(s));
}

bool reshard_is_key_frozen(struct shard *s, struct bytes key)
{
    struct shard_seal seal;

    return s->reshard.importing || s->ops->is_key_closed(s, BYTES_OF(""), true) ||
           (shard_reshard_find_seal(s, &seal) && prefix_covers_key(seal.prefix, key));
}

/* This function must not use the store, because `key` may point into the store. */
static bool has_key_moved(void *ctx, struct bytes key)
{
    const struct shard *s = ctx;

    return prefix_covers_key(buf_bytes(&s->reshard.hidden_prefix), key);
}

void seal_refresh_view(struct shard *s)
{
    struct shard_seal seal;

    if (!shard_reshard_find_seal(s, &seal) || !is_adopted(s, &seal)) return;
    buf_set(&s->reshard.hidden_prefix, seal.prefix);
    s->view.is_moved_out = has_key_moved;
}

/* Uses the seal stored in the checkpoint, not the replica's current seal, because the checkpoint
 * may be older. */
void seal_filter_export(struct shard *s, struct store_export *x)
{
    struct shard_seal seal;
    struct bytes value;

    if (!store_export_find_system_item(x, seal_key, &value)) return;
    decode_seal(value, &seal);
    if (is_adopted(s, &seal)) store_export_omit_prefix(x, meta_key_prefix, seal.prefix);
}
