/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that replicas at the same log index hold the same state (invariant K5 of
 * checks.h). */
#include <inttypes.h>

#include "base/hash.h"
#include "shard/shard.h"
#include "sim/checkers/raft/checks_state.h"

/* Returns a hash of `digest` and of all items in the store from position `from`
 * onwards. Stores the number of those items in `keys`. */
static uint64_t digest_items_from(struct world *w, struct store *store, struct key_position from,
                                  uint64_t digest, uint64_t *keys)
{
    struct key_position position;
    uint32_t skip = 0;
    struct bytes key;
    struct item item;
    struct buf full_value = buf_new(&w->mem);

    *keys = 0;
    while (store_next_key(store, from, skip, &position, &key, &item)) {
        full_value.len = 0;
        if (item.value.at == NULL && item.value.len > 0) {
            store_read_value(store, key, 0, item.value.len, &full_value);
            item.value = buf_bytes(&full_value);
        }
        const uint64_t value_hash = hash64_seed(item.value, (uint64_t)item.type);
        const uint64_t parts[5] = {digest, hash64(key), value_hash, (uint64_t)item.expires_at_ms,
                                   item.changed_at_index.v};
        digest = hash64((struct bytes){(const uint8_t *)parts, sizeof parts});
        skip = *keys > 0 && position.v == from.v ? skip + 1 : 1;
        from = position;
        (*keys)++;
    }
    buf_free(&full_value);
    return digest;
}

uint64_t checks_store_digest(struct world *w, struct store *store, uint64_t *keys)
{
    uint64_t items;
    store_verify(store);
    const uint64_t digest = digest_items_from(w, store, system_kind_start(0), 1, &items);

    return digest_items_from(w, store, (struct key_position){0}, digest, keys);
}

void checks_compare_store_digests(struct world *w)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const struct group_id group = c->groups[i].group;
        uint64_t applied[PLAN_MACHINES_MAX], digests[PLAN_MACHINES_MAX], keys[PLAN_MACHINES_MAX];
        for (uint32_t k = 0; k < w->plan->machines; k++) {
            struct shard *s = machine_find_replica(&w->machines[k], group);
            applied[k] = 0;
            if (s == NULL) continue;
            /* In MODE multi and MODE paxos each replica has its own log, so equal indexes
             * are a coincidence. */
            if (!shard_is_leaderless(s)) applied[k] = shard_applied_index(s).v;
            digests[k] = checks_store_digest(w, shard_store(s), &keys[k]);
            for (uint32_t j = 0; j < k; j++)
                if (applied[j] == applied[k] && applied[j] != 0 && digests[j] != digests[k])
                    world_fail(w,
                               "group %" PRIu32 ": s%u and s%u applied %" PRIu64
                               " and hold different states, %" PRIu64 " and %" PRIu64 " keys (K5)",
                               group.v, j + 1, k + 1, applied[k], keys[j], keys[k]);
        }
    }
}
