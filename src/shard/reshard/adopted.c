/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes a source's copies of the keys and locks that a cutover has moved away. After
 * ALTER ... SHARDS only the locks remain, because the final entry has deleted the keys.
 *
 * No request can create such a key or lock after the cutover, so one pass over the store
 * finds them all. A new leader starts the pass again. The deletions are logged without
 * keyspace events, because the keys still exist in their new shards.
 *
 * The change feed's full form omits the deletions after an ADOPT. Their entries therefore begin
 * with a PUT and a DELETE of the system item "u8 SYSTEM_RESHARD, u8 1". */
#include "meta/reshard.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/seal_exchange.h"
#include "shard/txn/attachment.h"
#include "shard/txn/hooks.h"
#include "shard/txn/lock_move.h"
#include "store/scan.h"

enum {
    SCAN_STEPS = 1024, /* Maximum keys visited per call. */
    /* The deletion waits while this many bytes of the log are uncommitted. */
    UNCOMMITTED_BYTES_MAX = 256 << 10,
};

struct delete_pass {
    struct bytes prefix;
    struct buf *deletions; /* Encoded effects. */
};

static const uint8_t cleanup_key[] = {SYSTEM_RESHARD, 1};

bool reshard_entry_is_cleanup(struct bytes payload)
{
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct effect e;

    /* Look at the flags first, because decoding a large effect takes time. */
    return cursor_remaining(&in) > 1 && (in.at[1] & EFFECT_SYSTEM) != 0 &&
           effect_decode(&in, &e) == EFFECT_OK &&
           bytes_equal(e.key, (struct bytes){cleanup_key, sizeof cleanup_key});
}

void adopted_mark_entry(struct shard *s, struct bytes prefix)
{
    const struct bytes key = {cleanup_key, sizeof cleanup_key};

    if (prefix.len == 0 || s->next_entry.buf.len > 0 ||
        s->config.meta->cluster.feature_level < META_FEATURE_FULL_FEED)
        return;
    shard_emit_system_item(s, key, (struct bytes){NULL, 0}, true);
    s->ops->emit_effect(
        s, &(struct effect){.kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = key});
}

static bool collect_key_deletion(void *ctx, struct key_position place, struct bytes key,
                                 const struct item *item)
{
    struct delete_pass *p = ctx;
    const struct effect e = {.kind = EFFECT_DELETE,
                             .flags = item_is_tree_type(item->type) ? EFFECT_WAS_COLLECTION : 0,
                             .key = key};

    (void)place;
    if (prefix_covers_key(p->prefix, key)) effect_encode(p->deletions, &e);
    return true;
}

bool adopted_collect_deletions(struct shard *s, struct key_position *from, struct bytes prefix,
                               struct buf *deletions)
{
    struct delete_pass p = {prefix, deletions};
    struct store_scan scan = {
        .from = *from, .steps = SCAN_STEPS, .visit = collect_key_deletion, .ctx = &p};

    if (s->config.work != NULL && s->config.work->apply_max < SCAN_STEPS)
        scan.steps = 1 + (int64_t)s->config.work->apply_max;
    const bool has_more = store_scan(s->store, &scan);
    *from = scan.from;
    return has_more;
}

/* Adds the deletion of some keys to the current entry. Returns where to continue. */
static struct key_position delete_moved_keys(struct shard *s, struct key_position from,
                                             struct bytes prefix)
{
    struct buf deletions = buf_new(s->config.mem);
    const bool has_more = adopted_collect_deletions(s, &from, prefix, &deletions);
    struct effect e;

    if (deletions.len > 0) adopted_mark_entry(s, prefix);
    for (struct cursor in = cursor_of(buf_bytes(&deletions)); effect_decode(&in, &e) == EFFECT_OK;)
        s->ops->emit_effect(s, &e);
    buf_free(&deletions);
    return has_more ? from : system_kind_start(SYSTEM_LOCK);
}

/* Adds the deletion of some locks or attachments to the current entry. Returns where to continue. */
static struct key_position delete_moved_locks(struct shard *s, struct key_position from,
                                              struct bytes prefix)
{
    const bool is_at_locks = from.v < system_kind_start(SYSTEM_ATTACHMENT).v;
    struct key_walk w = system_kind_walk(is_at_locks ? SYSTEM_LOCK : SYSTEM_ATTACHMENT);
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;
    struct item item;

    w.at = from;
    for (uint32_t steps = 0; store_walk(s->store, &w, &key, &item); steps++) {
        if (w.at.v != from.v && steps >= SCAN_STEPS) return w.at;
        from = w.at;
        const struct bytes name = {memcpy(copy, key.at + 1, key.len - 1), key.len - 1};
        if (!prefix_covers_key(prefix, name)) continue;
        adopted_mark_entry(s, prefix);
        (is_at_locks ? lock_remove : attachments_detach)(s, name);
        w.skip--;
    }
    return is_at_locks && s->locks.attachments != NULL ? system_kind_start(SYSTEM_ATTACHMENT)
                                                       : (struct key_position){ADOPTED_PASS_DONE};
}

bool shard_reshard_leads_cleanup(const struct shard *s)
{
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    const struct server_id sender = meta_reshard_sending_replica(s->config.meta, s->config.group);

    if (mode_has(s, CAPABILITY_LEADER)) return true;
    if (s->config.meta->reshard.phase != RESHARD_CLEANING || sender.v == 0) return false;
    const bool is_voter = server_ids_contain(record->voters, record->n_voters, sender);
    return (is_voter ? sender : record->voters[0]).v == s->config.self.v;
}

/* Returns whether a replica without a leader has nothing to delete. Such a replica keeps its seal
 * until another replica has finished the cleanup. Without a seal it never deletes, because its
 * metadata may be old, and `default` may have new keys with the prefix by now. */
static bool skips_deletion(struct shard *s, bool *is_done)
{
    const struct meta_reshard *r = &s->config.meta->reshard;
    struct shard_seal seal;

    if (mode_has(s, CAPABILITY_LEADER)) return false;
    const bool is_sealed = shard_reshard_find_seal(s, &seal);
    *is_done = is_sealed
                   ? r->phase != RESHARD_CLEANING || r->round != seal.round || seal.prefix.len == 0
                   : !seal_is_missing(s);
    const bool skips = *is_done || !is_sealed || !shard_reshard_leads_cleanup(s);
    if (*is_done && is_sealed && seal.prefix.len > 0 && mode_owns_slots(s))
        *is_done = s->mode->slots->has_adoption_deletes(s, seal.round);
    return skips;
}

bool shard_reshard_delete_moved(struct shard *s, bool *has_advanced)
{
    const struct meta *m = s->config.meta;
    /* Default to the round and prefix in the cluster metadata. After a forced failover, the shard's
     * own record of them (the seal) can be missing, or belong to an earlier ADOPT. */
    struct shard_seal seal = {.round = m->reshard.round, .prefix = meta_reshard_adopted_prefix(m)};
    uint8_t name[META_NAME_MAX];
    struct shard_reshard *r = &s->reshard;
    bool is_done;

    if (skips_deletion(s, &is_done)) return is_done;
    (void)shard_reshard_find_seal(s, &seal);
    if (!s->is_ready || (seal.prefix.len == 0 && shard_reshard_final_index(s).v == 0)) return false;
    check(seal.prefix.len <= sizeof name);
    const struct bytes prefix = {name, seal.prefix.len};
    if (prefix.len > 0) memcpy(name, seal.prefix.at, prefix.len);
    if (r->delete_term.v != s->leader_term.v || r->delete_round != seal.round) {
        r->delete_term = s->leader_term;
        r->delete_round = seal.round;
        r->delete_at.v = 0;
    }
    if (r->delete_at.v == ADOPTED_PASS_DONE && mode_has(s, CAPABILITY_LEADER)) return true;
    if (shard_check_can_log(s) != SHARD_ACCEPTED ||
        raft_uncommitted_bytes(s->raft) > UNCOMMITTED_BYTES_MAX)
        return false;
    if (!mode_has(s, CAPABILITY_LEADER))
        return s->mode->seal->delete_adopted(s, prefix, has_advanced);
    s->ops->begin_entry(s, s->wall);
    r->delete_at = key_position_is_system(r->delete_at)
                       ? delete_moved_locks(s, r->delete_at, prefix)
                       : delete_moved_keys(s, r->delete_at, prefix);
    shard_end_entry(s);
    *has_advanced = true;
    return r->delete_at.v == ADOPTED_PASS_DONE;
}
