/* SPDX-License-Identifier: Apache-2.0 */
/* Deduplicates requests. A request with an id (CLIENT REQUEST) is executed once, and
 * retries get the original reply.
 *
 * The id and the reply are stored as a system item, in the same log entry as the
 * request's effects. So every replica, snapshot and new leader has either both or neither
 * [THESIS 6.3]. A retry finds the item in the newest state and waits for its commit. A
 * retry that arrives during the first execution therefore succeeds or fails with that
 * execution.
 *
 *    key     u8 SYSTEM_DEDUP, id
 *            in MODE paxos: u8 SYSTEM_PAXOS_DEDUP, u16 hash slot (big-endian), id
 *    value   u8 format 1, u8 reply kept, u64 fingerprint of the commands, reply
 *            from feature level 5, format 2 marks an id from a mirror's source or another mode
 *
 * A request is remembered even if it changed nothing. A request that got an error is not
 * remembered, so a retry executes it again. The exception is a script that failed after
 * writing, because its writes remain.
 *
 * The age of an id does not depend on wall clocks, because a clock jump must not remove
 * ids early. Each replica samples the applied index on the local monotonic clock. Entries
 * that were applied at least `dedup_keep_ns` ago are old enough, and the leader logs the
 * deletes. A leader that started recently keeps ids longer, which is safe. */
#include "base/hash.h"
#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/txn/hooks.h"
#include "shard/txn/mirror_portable.h"
#include "shard/txn/record_codec.h"
#include "store/fetch.h"

enum {
    DEDUP_REPLY_BYTES_MAX = 4096,
    SWEEP_ENTRY_MAX = 256, /* Maximum number of old request ids removed per log entry. */
    SWEEP_STEPS_MIN = 64,
    /* The scan for old request ids is paced so that visiting all ids takes about this
     * many calls of shard_remove_expired(). */
    SWEEP_CALLS = 600,
};
static_assert(DEDUP_HEAD_BYTES + DEDUP_REPLY_BYTES_MAX <= SYSTEM_VALUE_MAX,
              "a record must fit in a system item");
static_assert(1 + 2 + SHARD_REQUEST_ID_MAX <= SYSTEM_KEY_MAX, "an id must fit in a system key");

struct dedup_key {
    uint8_t at[1 + 2 + SHARD_REQUEST_ID_MAX];
    size_t len;
};

static uint8_t dedup_item_kind(const struct shard *s)
{
    return BY_MODE(s->mode_column, SYSTEM_DEDUP, SYSTEM_DEDUP, SYSTEM_PAXOS_DEDUP);
}

/* Only MODE paxos uses `slot`. */
static struct dedup_key dedup_key_in_slot(const struct shard *s, struct bytes id, uint32_t slot)
{
    struct dedup_key key = {.at = {dedup_item_kind(s)}, .len = 1};

    check(id.len > 0 && id.len <= SHARD_REQUEST_ID_MAX);
    if (mode_has(s, CAPABILITY_SLOT_OWNERS)) {
        key.at[key.len++] = (uint8_t)(slot >> 8);
        key.at[key.len++] = (uint8_t)slot;
    }
    memcpy(key.at + key.len, id.at, id.len);
    key.len += id.len;
    return key;
}

static struct dedup_key dedup_item_key(const struct shard *s, struct bytes id)
{
    return dedup_key_in_slot(
        s, id, mode_has(s, CAPABILITY_SLOT_OWNERS) ? s->mode->slots->request_slot(s) : 0);
}

uint64_t dedup_fetch_id(struct shard *s, struct bytes id, uint32_t slot)
{
    const struct dedup_key key = dedup_key_in_slot(s, id, slot);

    return store_fetch_system_item(s->store, (struct bytes){key.at, key.len});
}

uint32_t dedup_inherited_slot(const struct shard *s, struct bytes id)
{
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);

    return record->slot_first +
           (uint32_t)(hash64(id) % (uint32_t)(record->slot_last - record->slot_first + 1));
}

/* A shard inherits ids in a resharding. A mirror copies the ids that its source has inherited. */
bool dedup_may_have_inherited_ids(const struct shard *s)
{
    struct reshard_origin origin;

    if (!mode_has(s, CAPABILITY_SLOT_OWNERS) || s->config.meta == NULL) return false;
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    return record != NULL && (record->import_token != 0 ||
                              meta_reshard_find_origin(s->config.meta, s->config.group, &origin));
}

static bool find_request_id(const struct shard *s, struct bytes id, struct item *out)
{
    struct dedup_key key = dedup_item_key(s, id);
    struct dedup_value record;

    if (store_find_system_item(s->store, (struct bytes){key.at, key.len}, out)) return true;
    if (!dedup_may_have_inherited_ids(s)) return false;
    const uint32_t slot = dedup_inherited_slot(s, id);
    key.at[1] = (uint8_t)(slot >> 8);
    key.at[2] = (uint8_t)slot;
    return store_find_system_item(s->store, (struct bytes){key.at, key.len}, out) &&
           dedup_value_decode(out->value, &record) && record.is_mirrored;
}

/* Returns a hash of the commands and the reply format, which detects the reuse of a
 * request id for other commands. Watched keys are excluded, because a retry runs WATCH
 * again and gets other log indexes. */
static uint64_t request_fingerprint(const struct shard_request *q, uint8_t resp_version)
{
    uint64_t h = (uint64_t)resp_version << 1 | q->is_exec;

    if (q->txn_fingerprint != 0) return q->txn_fingerprint;
    for (uint32_t i = 0; i < q->n_commands; i++) {
        h = h * 31 + q->n_args[i];
        for (uint32_t k = 0; k < q->n_args[i]; k++)
            h = hash64_seed(q->args[i][k], h);
    }
    return h;
}

bool dedup_repeat_reply(struct shard *s, const struct shard_request *q, struct reply *reply)
{
    struct dedup_value first;
    struct item item;

    if (!find_request_id(s, q->request_id, &item)) return false;
    if (item.changed_at_index.v > s->eval.read_dependency.v)
        s->eval.read_dependency = item.changed_at_index;
    /* A retry after a resharding or a promotion may be split differently than the first attempt.
     * The stored fingerprint and reply may then cover other commands, so such a retry gets
     * ERROR_REQUEST_DONE. */
    const bool is_known = dedup_value_decode(item.value, &first);
    const bool is_same = is_known && first.fingerprint == request_fingerprint(q, reply->version);
    const bool has_moved = item.changed_at_index.v <= s->reshard.last_record_index.v ||
                           (is_known && first.is_mirrored);
    const bool is_redivided = has_moved && (q->is_cross_shard || !is_same);
    if (!is_known || is_redivided || (is_same && !first.has_reply))
        reply_error(reply, error_by_code(ERROR_REQUEST_DONE)->text);
    else if (!is_same)
        reply_error(reply, error_by_code(ERROR_REQUEST_OTHER)->text);
    else
        buf_put(reply->out, first.reply.at, first.reply.len);
    return true;
}

bool shard_has_request_id(const struct shard *s, struct bytes request_id)
{
    struct item item;

    if (request_id.len == 0) return false;
    const struct dedup_key key = dedup_item_key(s, request_id);
    return store_find_system_item(s->store, (struct bytes){key.at, key.len}, &item);
}

uint64_t shard_count_dedup_items(const struct shard *s)
{
    const uint64_t n_slot_records = mode_owns_slots(s) ? s->mode->slots->count_system_items(s) : 0;
    const uint64_t others = n_slot_records + shard_count_locks(s) + s->locks.has_last_token +
                            (s->evict.state != NULL && !mode_merges_writes(s)) +
                            s->reshard.n_streams;
    const uint64_t all = store_system_item_count(s->store);

    return all > others ? all - others : 0;
}

bool dedup_has_space(const struct shard *s)
{
    return shard_count_dedup_items(s) < s->config.dedup_max + s->reshard.inherited_requests;
}

void dedup_record_reply(struct shard *s, const struct shard_request *q, uint8_t resp_version,
                        struct bytes encoded_reply)
{
    const struct dedup_key key = dedup_item_key(s, q->request_id);
    const struct dedup_value record = {encoded_reply.len <= DEDUP_REPLY_BYTES_MAX,
                                       request_fingerprint(q, resp_version), encoded_reply, false};
    struct buf value = buf_new(s->config.mem);

    dedup_value_encode(&value, &record);
    const struct effect e = system_item_put((struct bytes){key.at, key.len}, buf_bytes(&value),
                                            true);
    if (IS_MUTANT(s->config.mutant, once_unlogged, paxos_once))
        store_stage(s->store, s->next_entry.index, &e);
    else
        s->ops->emit_effect(s, &e);
    buf_free(&value);
}

/* ---- removing old ids ---- */

void dedup_sample_applied(struct shard *s, struct instant now)
{
    struct applied_samples *a = &s->cleanup.applied_samples;
    const uint64_t keep_ns = s->config.dedup_keep_ns;

    if (a->is_mirror) a->keep_all_until.ns = now.ns + keep_ns;
    a->is_mirror = mirror_keeps_portable_items(s);
    a->keeps_all = a->is_mirror || now.ns < a->keep_all_until.ns;
    /* An idle follower runs no event loop iterations, so it may sample the applied index
     * only minutes after applying the last entry. Record the time at which the applied
     * index changed and use that time for the sample, so that request ids do not seem
     * younger than they are. */
    if (a->newest.applied.v != s->applied.v) a->newest = (struct applied_sample){now, s->applied};
    while (a->n > 0 && a->ring[a->first].when.ns + keep_ns <= now.ns) {
        a->previous_expired_upto = a->expired_upto;
        a->expired_upto = a->ring[a->first].applied;
        a->first = (a->first + 1) % APPLIED_SAMPLES_MAX;
        a->n--;
    }
    if (now.ns < a->next_sample_at.ns || a->n == APPLIED_SAMPLES_MAX) return;
    const uint32_t last = (a->first + a->n++) % APPLIED_SAMPLES_MAX;
    a->ring[last] = (struct applied_sample){a->newest.when.ns != 0 ? a->newest.when : now,
                                            s->applied};
    a->newest.when.ns = 0;
    a->next_sample_at.ns = now.ns + keep_ns / (APPLIED_SAMPLES_MAX - 2);
}

/* Returns whether old ids stay because the shard is a mirror, or was one recently. The deletes of
 * some ids may have been lost in a gap of the feed, so the number of such ids is limited. */
static bool keeps_old_ids(const struct shard *s)
{
    return s->cleanup.applied_samples.keeps_all &&
           shard_count_dedup_items(s) < s->config.dedup_max / 2;
}

void dedup_remove_old_ids(struct shard *s)
{
    const uint64_t end = system_kind_start(dedup_item_kind(s) + 1).v;
    uint64_t steps = SWEEP_STEPS_MIN + shard_count_dedup_items(s) / SWEEP_CALLS;
    uint32_t n_removed = 0;
    struct bytes key;
    struct item item;

    if (s->cleanup.applied_samples.expired_upto.v == 0 || shard_count_dedup_items(s) == 0) return;
    if (keeps_old_ids(s)) return;
    if (s->cleanup.dedup_cursor.v == 0) {
        s->cleanup.dedup_cursor = system_kind_start(dedup_item_kind(s));
        s->reshard.sweeps_inherited = s->reshard.last_record_index.v <=
                                      s->cleanup.applied_samples.expired_upto.v;
    }
    struct key_walk w = {.at = s->cleanup.dedup_cursor, .end = {end}, .steps = WALK_STEPS};
    while (steps-- > 0 && n_removed < SWEEP_ENTRY_MAX) {
        bool is_deferred;
        const bool found = store_try_walk(s->store, &w, &key, &item, &is_deferred);
        if (is_deferred) return;
        s->cleanup.dedup_cursor = w.at;
        if (w.is_paused) return;
        if (!found) {
            s->cleanup.dedup_cursor.v = 0;
            if (s->reshard.sweeps_inherited) s->reshard.inherited_requests = 0;
            return;
        }
        if (item.changed_at_index.v > s->cleanup.applied_samples.expired_upto.v) continue;
        uint8_t copy[SYSTEM_KEY_MAX];
        /* Copy the key, because the pointer that the store returned is valid only until
         * the next store call. */
        memcpy(copy, key.at, key.len);
        const struct effect e = {
            .kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = {copy, key.len}};
        if (HAS_HOOK(s, begin_id_removal) &&
            !s->mode->hooks.begin_id_removal(s, e.key, item.changed_at_index))
            continue;
        s->ops->emit_effect(s, &e);
        /* `skip` counts the items already visited at this position in the store's key
         * order. The deleted item no longer appears in the scan, so do not count it. */
        w.skip--;
        n_removed++;
    }
    /* The store orders request ids by hash. Let the next call continue at the next hash
     * value. Any remaining ids with the current hash are left to the next full scan. */
    s->cleanup.dedup_cursor.v++;
}
