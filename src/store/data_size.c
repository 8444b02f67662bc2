/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the data size, and derives a log entry's change of the size from the entry's
 * staged nodes. Commands and B+trees therefore need no accounting of their own, and changes
 * that were undone are never counted. */
#include "store/data_size.h"

#include "store/page_undo.h"
#include "store/quarantine.h"
#include "store/scan.h"

static uint64_t item_data_size(uint64_t position, uint64_t key_len, uint64_t value_len)
{
    return key_position_kind((struct key_position){position}) == POSITION_KEY
               ? data_size_of_key(key_len, value_len)
               : value_len;
}

/* ---- the count ---- */

static bool count_item(void *ctx, struct key_position position, struct bytes key,
                       const struct item *item)
{
    struct data_size *size = ctx;

    size->bytes += item_data_size(position.v, key.len, item->value.len);
    return true;
}

void data_size_continue_count(struct store *s, struct data_size *size, uint32_t steps)
{
    const uint64_t first_page = (uint64_t)POSITION_PAGE << KEY_POSITION_BITS;
    struct store_scan scan = {
        .from = {size->counted_upto}, .steps = steps, .visit = count_item, .ctx = size};

    if (scan.from.v < first_page && !store_scan(s, &scan)) scan.from.v = first_page;
    if (scan.from.v >= first_page && !store_scan(s, &scan)) scan.from.v = DATA_SIZE_COMPLETE;
    size->counted_upto = scan.from.v;
}

/* ---- the changes of one log entry ---- */

struct size_change {
    uint64_t upto;           /* Only items with a sort position below this value are counted. */
    uint64_t added, removed; /* In bytes. */
    bool is_unknown;         /* The size of a replaced version could not be read. */
};

static bool is_counted(const struct size_change *c, const struct node *n)
{
    return n->position < c->upto && !node_is_system(n);
}

static uint64_t size_of_node(const struct node *n)
{
    return n->kind == NODE_RECORD ? item_data_size(n->position, n->key_len, n->value_len) : 0;
}

/* Finds the version in the storage engine that `n` replaces. Unlike store_find_record_in_engine(),
 * this function does not put a corrupt record into quarantine, since the record is being
 * replaced. */
static bool find_stored_version(struct store *s, const struct node *n, struct item *out,
                                bool *is_corrupt)
{
    uint8_t buffer[KEY_SUFFIX_MAX];
    const struct data_key item = {n->position, engine_key_suffix(node_key(n), buffer)};
    struct engine_key at;
    struct bytes value;
    struct item_record r;

    if (s->root.gen == 0) return false;
    engine_key_for_item(&at, s->root.gen, item.position, item.suffix);
    const bool is_stored = s->config.kv.ops->get(s->reader, engine_key_bytes(&at), &value);
    if ((s->quarantine != NULL && quarantine_has_record(s, &item)) ||
        (is_stored && !record_decode(value, &r))) {
        *is_corrupt = true;
        return false;
    }
    if (is_stored)
        *out = (struct item){.type = r.type,
                             .meta = r.meta,
                             .value = {r.value.len > 0 ? r.value.at : NULL, r.length}};
    return is_stored;
}

bool data_size_find_committed(struct store *s, const struct node *n, struct item *out,
                              bool *is_corrupt)
{
    bool is_definitive;
    const struct node *old = store_find_committed_node(s, n->position, node_key(n), &is_definitive);

    if (old != NULL) {
        if (old->kind == NODE_RECORD) node_to_item(old, out);
        return old->kind == NODE_RECORD;
    }
    /* A collection's page may be only on disk even when all keys are in memory. */
    return (!is_definitive ||
            key_position_kind((struct key_position){n->position}) == POSITION_PAGE) &&
           find_stored_version(s, n, out, is_corrupt);
}

/* Subtracts the committed version that `n` replaces, if there is one. */
static void subtract_committed_version(struct store *s, struct size_change *c, const struct node *n)
{
    struct item old;

    if (data_size_find_committed(s, n, &old, &c->is_unknown))
        c->removed += item_data_size(n->position, n->key_len, old.value.len);
}

/* Returns the first uncommitted change (node) of the newest log entry. If that entry has a wipe
 * (FLUSHALL), sets *wiped and returns the first change after its last wipe. */
static const struct node *first_node_of_entry(const struct store *s, struct log_index index,
                                              bool *wiped)
{
    const struct node *first = node_changed_at(s->first_staged).v == index.v
                                   ? s->first_staged
                                   : node_links(s->entry_undo.previous_last_staged)->next_staged;

    for (const struct node *n = first; s->n_staged_wipes > 0 && n != NULL;
         n = node_links(n)->next_staged) {
        if (n->kind != NODE_WIPE) continue;
        first = node_links(n)->next_staged;
        *wiped = true;
    }
    return first;
}

void data_size_add_entry(struct store *s, struct log_index index, struct data_size *size,
                         bool bug_no_pages)
{
    bool wiped = false;

    if (s->last_staged == NULL || node_changed_at(s->last_staged).v != index.v) return;
    const struct node *first = first_node_of_entry(s, index, &wiped);
    if (wiped) *size = (struct data_size){.counted_upto = DATA_SIZE_COMPLETE};
    struct size_change c = {.upto = size->counted_upto};
    if (bug_no_pages && c.upto > system_kind_start(0).v) c.upto = system_kind_start(0).v;

    for (const struct node *n = first; n != NULL; n = node_links(n)->next_staged) {
        if (!is_counted(&c, n)) continue;
        if (node_links(n)->replaced_at.v == 0) c.added += size_of_node(n);
        /* A staged wipe has already removed all committed versions. */
        if (!n->replaces_staged && n->key_delta <= 0 && s->n_staged_wipes == 0)
            subtract_committed_version(s, &c, n);
    }
    /* Subtract the replaced versions that earlier uncommitted entries had staged. */
    for (const struct node *n = wiped ? NULL : s->entry_undo.replaced; n != NULL;
         n = node_links(n)->next)
        if (is_counted(&c, n) && node_changed_at(n).v < index.v) c.removed += size_of_node(n);
    const int64_t growth = wiped ? 0 : page_undo_growth_bytes(s, index, c.upto);
    *(growth > 0 ? &c.added : &c.removed) += (uint64_t)(growth > 0 ? growth : -growth);

    if (c.is_unknown || c.removed > size->bytes + c.added)
        *size = (struct data_size){0};
    else
        size->bytes += c.added - c.removed;
}
