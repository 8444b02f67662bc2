/* SPDX-License-Identifier: Apache-2.0 */
/* Prefetches the data for upcoming commands and logged changes (effects) into the CPU
 * cache. Normally that is the key's hash index entry and its in-memory version. For a large
 * collection that was used recently, the key's record is already cached, so the pages that
 * contain the element are prefetched instead (page_probe.h). */
#include "data/collection/collection.h"
#include "data/command.h"
#include "data/number.h"
#include "resp/parse.h"
#include "store/page_probe.h"

static_assert((int)STORE_PREFETCH_BATCH <= (int)HASH_INDEX_PREFETCH_MAX,
              "the index takes them at once");

/* Prefetches the nodes of the queued keys. The record of a small collection is often longer than
 * node_prefetch() covers. Reading its size waits for the node, so a store without collections omits
 * that step. */
static void prefetch_queued_keys(struct store *s)
{
    const uint32_t n = s->n_prefetch_queued;
    struct node *nodes[STORE_PREFETCH_BATCH];

    s->n_prefetch_queued = 0;
    hash_index_guess_nodes(&s->index, s->prefetch_queue, n, nodes);
    s->prefetched.next = 0;
    s->prefetched.end = n;
    for (uint32_t i = 0; i < n; i++) {
        node_prefetch(nodes[i]);
        if (nodes[i] == NULL) s->prefetched.addresses[i] = 0;
    }
    for (uint32_t i = 0; i < n && s->collection_cache.data != NULL; i++)
        if (nodes[i] != NULL)
            node_prefetch_rest(nodes[i], NODE_PREFETCH_BYTES, node_prefetch_size(nodes[i]));
}

/* Returns the key's record if the key is a collection that was used recently. Otherwise
 * prefetches the key and returns NULL. */
static const struct node *prefetch_key(struct store *s, struct bytes key)
{
    const struct node *n = collection_cache_find_last_key(&s->collection_cache, key);
    bool is_definitive;

    if (n != NULL) return n;
    const uint64_t position = key_position_of(key).v;
    /* Memory compaction clears the cache of recently used records. */
    n = UNLIKELY(position == s->collection_cache.last_record_position)
            ? store_find_newest_node(s, position, key, &is_definitive)
            : collection_cache_find(&s->collection_cache, position, key);
    if (n != NULL) return n;
    if (s->n_prefetch_queued == STORE_PREFETCH_BATCH) prefetch_queued_keys(s);
    s->prefetched.addresses[s->n_prefetch_queued] = (uintptr_t)key.at;
    s->prefetch_queue[s->n_prefetch_queued++] = position;
    return NULL;
}

void store_prefetch_effect(struct store *s, const struct effect *e)
{
    const struct node *n = prefetch_key(s, e->key);

    if (n == NULL || e->field.len < PART_NAME_OFFSET || e->field.at[0] != PART_FIELDS) return;
    const enum item_type type = page_probe_select_tree(s, n);
    if (type == ITEM_NONE) return;
    const bool is_sorted = type == ITEM_ZSET;
    /* Only MODE multi logs a member that the set already has, and its effects have metadata. */
    const bool may_replace = e->kind == EFFECT_ADD ||
                             (e->kind == EFFECT_PUT && (type != ITEM_SET || e->meta.len > 0));
    page_probe_by_name(s, tree_key_member(e->field), may_replace ? PROBE_PUTS : PROBE_RESIZES,
                       is_sorted);
    if (is_sorted && e->kind == EFFECT_PUT && e->value.len == SCORE_BYTES)
        page_probe_by_score(s, score_decode(e->value.at), tree_key_member(e->field));
}

static void prefetch_by_score(struct store *s, struct bytes text, struct bytes member)
{
    double score;

    if (number_parse_double(text, NUMBER_ANY_SIZE, &score)) page_probe_by_score(s, score, member);
}

/* A sorted set has an index by name and an index by score, and the command determines which
 * of them it needs. */
static void prefetch_sorted_set_command(struct store *s, enum command_id id,
                                        const struct resp_peeked *c)
{
    switch ((int)id) {
    case COMMAND_ZADD:
        page_probe_by_name(s, c->last, PROBE_PUTS, true);
        prefetch_by_score(s, c->next, c->last);
        break;
    case COMMAND_ZINCRBY:
    case COMMAND_GEOADD: page_probe_by_name(s, c->last, PROBE_PUTS, true); break;
    case COMMAND_ZREM: page_probe_by_name(s, c->next, PROBE_RESIZES, true); break;
    case COMMAND_ZRANK:
    case COMMAND_ZREVRANK: page_probe_by_name(s, c->next, PROBE_READS, true); break;
    case COMMAND_ZSCORE:
    case COMMAND_ZMSCORE:
    case COMMAND_GEOPOS: page_probe_by_name(s, c->next, PROBE_READS, false); break;
    case COMMAND_ZCOUNT:
    case COMMAND_ZRANGEBYSCORE:
    case COMMAND_ZREVRANGEBYSCORE: prefetch_by_score(s, c->next, BYTES_OF("")); break;
    }
}

static enum probe_purpose purpose_of(const struct command *command)
{
    if ((command->flags & CF_WRITE) == 0) return PROBE_READS;
    return (command->flags & CF_DENYOOM) != 0 ? PROBE_PUTS : PROBE_REMOVES;
}

/* Most hash and set commands name the element directly after the key. */
void store_prefetch_command(struct store *s, const struct resp_peeked *c)
{
    const struct node *n = prefetch_key(s, c->key);

    if (n == NULL || c->next.len == 0) return;
    const enum item_type type = page_probe_select_tree(s, n);
    if (type == ITEM_NONE) return;
    const struct command *container, *command = command_find(&c->name, 1, &container);
    if (command == NULL) return;
    if (type == ITEM_ZSET)
        prefetch_sorted_set_command(s, command->id, c);
    else
        page_probe_by_name(s, c->next, purpose_of(command), false);
}

void store_finish_prefetch(struct store *s)
{
    if (s->n_prefetch_queued > 0) prefetch_queued_keys(s);
    if (s->collection_cache.data != NULL) page_probes_finish(s);
}
