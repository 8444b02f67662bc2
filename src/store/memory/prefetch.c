/* SPDX-License-Identifier: Apache-2.0 */
/* Prefetches the data for upcoming commands and logged changes (effects) into the CPU
 * cache. Normally that is the key's hash index entry and its in-memory version. For a large
 * collection that was used recently, the key's record is already cached, so the pages that
 * contain the element are prefetched instead (page_probe.h). */
#include "data/collection/collection.h"
#include "data/command.h"
#include "data/number.h"
#include "resp/parse.h"
#include "store/memory/page_probe.h"

/* A collection with fewer elements than this stays in the CPU cache, so its pages are not
 * prefetched. */
enum { PREFETCH_ELEMENTS_MIN = 20000 };
static_assert((int)STORE_PREFETCH_BATCH <= (int)HASH_INDEX_PREFETCH_MAX,
              "the index takes them at once");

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
    if (s->n_prefetch_queued == STORE_PREFETCH_BATCH) store_finish_prefetch(s);
    s->prefetch_queue[s->n_prefetch_queued++] = position;
    return NULL;
}

/* Sets *tree to the tree of `record`. Returns false unless the record is a large hash, set
 * or sorted set. */
static bool open_large_collection(const struct store *s, const struct node *record,
                                  struct probed_tree *tree)
{
    const enum item_type type = node_type(record);
    struct collection c;

    if (type != ITEM_HASH && type != ITEM_SET && type != ITEM_ZSET) return false;
    if (record->meta_len > 0 || UNLIKELY(s->quarantine != NULL)) return false;
    collection_open(&c, node_value(record), NULL, NULL);
    *tree = (struct probed_tree){c.id, c.tree.root};
    return c.tree.count >= PREFETCH_ELEMENTS_MIN;
}

void store_prefetch_effect(struct store *s, const struct effect *e)
{
    const struct node *n = prefetch_key(s, e->key);
    struct probed_tree tree;

    if (n == NULL || e->field.len < PART_NAME_OFFSET || e->field.at[0] != PART_FIELDS) return;
    if (!open_large_collection(s, n, &tree)) return;
    const bool is_sorted = node_type(n) == ITEM_ZSET;
    page_probe_by_name(s, &tree, tree_key_member(e->field), is_sorted);
    if (is_sorted && e->kind == EFFECT_PUT && e->value.len == SCORE_BYTES)
        page_probe_by_score(s, &tree, score_decode(e->value.at), tree_key_member(e->field));
}

static void prefetch_by_score(struct store *s, const struct probed_tree *tree, struct bytes text,
                              struct bytes member)
{
    double score;

    if (number_parse_double(text, NUMBER_ANY_SIZE, &score))
        page_probe_by_score(s, tree, score, member);
}

/* A sorted set has an index by name and an index by score, and the command determines which
 * of them it needs. */
static void prefetch_sorted_set_command(struct store *s, const struct probed_tree *tree,
                                        const struct resp_peeked *c)
{
    const struct command *container, *command = command_find(&c->name, 1, &container);

    if (command == NULL) return;
    switch ((int)command->id) {
    case COMMAND_ZADD:
        page_probe_by_name(s, tree, c->last, true);
        prefetch_by_score(s, tree, c->next, c->last);
        break;
    case COMMAND_ZINCRBY:
    case COMMAND_GEOADD: page_probe_by_name(s, tree, c->last, true); break;
    case COMMAND_ZREM:
    case COMMAND_ZRANK:
    case COMMAND_ZREVRANK: page_probe_by_name(s, tree, c->next, true); break;
    case COMMAND_ZSCORE:
    case COMMAND_ZMSCORE:
    case COMMAND_GEOPOS: page_probe_by_name(s, tree, c->next, false); break;
    case COMMAND_ZCOUNT:
    case COMMAND_ZRANGEBYSCORE:
    case COMMAND_ZREVRANGEBYSCORE: prefetch_by_score(s, tree, c->next, BYTES_OF("")); break;
    }
}

/* Most hash and set commands name the element directly after the key. */
void store_prefetch_command(struct store *s, const struct resp_peeked *command)
{
    const struct node *n = prefetch_key(s, command->key);
    struct probed_tree tree;

    if (n == NULL || command->next.len == 0 || !open_large_collection(s, n, &tree)) return;
    if (node_type(n) == ITEM_ZSET)
        prefetch_sorted_set_command(s, &tree, command);
    else
        page_probe_by_name(s, &tree, command->next, false);
}

void store_finish_prefetch(struct store *s)
{
    hash_index_prefetch_nodes(&s->index, s->prefetch_queue, s->n_prefetch_queued);
    s->n_prefetch_queued = 0;
    if (s->collection_cache.data != NULL) page_probes_finish(s);
}
