/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a script may list keys with KEYS, SCAN, DBSIZE or RANDOMKEY.
 *
 * A script runs in one shard, so its list is complete only if no other shard can contain
 * a match. In MODE paxos the script has a single hash slot, which must contain all
 * matches. */
#include "base/hash.h"
#include "base/mutation.h"
#include "meta/pattern.h"
#include "shard/replica/shard_internal.h"

/* Bit offset of the hash slot within a position in the store's key order (struct
 * key_position). */
enum { SLOT_SHIFT = 48 };

static bool may_match_elsewhere(const struct shard *s, const struct key_pattern *pattern)
{
    const struct meta *m = s->config.meta;

    if (mode_owns_slots(s) &&
        (!pattern->has_slot || pattern->slot != s->mode->slots->request_slot(s)))
        return true;
    if (m == NULL || IS_MUTANT(s->config.mutant, script_lists_part)) return false;
    const uint8_t database = meta_group_database(m, s->config.group);
    for (uint32_t k = 0; k < m->n_keyspaces; k++) {
        const struct meta_shard *shard;
        for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, m->keyspaces[k]->id, i)) != NULL;
             i++)
            if (shard->group.v != s->config.group.v &&
                key_pattern_may_match(pattern, m, database, shard))
                return true;
    }
    return false;
}

/* Returns whether a script that lists keys must be evaluated again later. If so, sets
 * s->eval.refusal to the reason. */
static bool must_delay_listing(struct shard *s)
{
    if (HAS_HOOK(s, delay_listing) && s->mode->hooks.delay_listing(s)) {
        s->eval.refusal = SHARD_BUSY;
    } else if (!IS_MUTANT(s->config.mutant, script_lists_locked) && txn_delays_all_keys_access(s)) {
        s->eval.refusal = SHARD_KEYS_LOCKED;
    }
    return s->eval.refusal != SHARD_ACCEPTED;
}

enum error_code listing_check_allowed(void *ctx, const struct bytes *glob,
                                      struct key_position *begin, struct key_position *end)
{
    struct shard *s = ctx;
    struct key_pattern pattern;

    key_pattern_parse(&pattern, glob != NULL ? *glob : BYTES_OF("*"));
    begin->v = pattern.has_slot ? (uint64_t)pattern.slot << SLOT_SHIFT : 0;
    end->v = (uint64_t)(pattern.has_slot ? pattern.slot + 1u : SLOTS) << SLOT_SHIFT;
    if (glob == NULL && !mode_has(s, CAPABILITY_SLOT_OWNERS) && s->eval.request->is_cross_shard)
        return ERROR_NONE;
    if ((glob != NULL || mode_has(s, CAPABILITY_SLOT_OWNERS)) && may_match_elsewhere(s, &pattern))
        return mode_has(s, CAPABILITY_SLOT_OWNERS) ? ERROR_LUA_LIST_SLOT : ERROR_LUA_LIST_APART;
    if (s->eval.request->is_cross_shard) return ERROR_LUA_KEY_TXN;
    if (closed_prefix_refuses_key(s, (struct bytes){pattern.prefix, pattern.prefix_len}, false))
        return ERROR_CLOSED;
    return must_delay_listing(s) ? ERROR_CLAIMED : ERROR_NONE;
}
