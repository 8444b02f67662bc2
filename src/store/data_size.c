/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the data size, and derives a log entry's change of the size from the entry's
 * staged nodes. Commands and B+trees therefore need no accounting of their own, and changes
 * that were undone are never counted. */
#include "store/data_size.h"

#include "store/memory/page_undo.h"
#include "store/quarantine.h"
#include "store/scan.h"

static uint64_t size_at(uint64_t place, uint64_t key_len, uint64_t value_len)
{
    return key_place_kind((struct key_place){place}) == PLACE_KEY
               ? data_size_of_key(key_len, value_len)
               : value_len;
}

/* ---- the count ---- */

static bool count_item(void *ctx, struct key_place place, struct bytes key, const struct item *item)
{
    struct data_size *size = ctx;

    size->bytes += size_at(place.v, key.len, item->value.len);
    return true;
}

void data_size_count(struct store *s, struct data_size *size, uint32_t steps)
{
    const uint64_t first_page = (uint64_t)PLACE_PAGE << KEY_PLACE_BITS;
    struct store_scan scan = {
        .from = {size->upto}, .steps = steps, .visit = count_item, .ctx = size};

    if (scan.from.v < first_page && !store_scan(s, &scan)) scan.from.v = first_page;
    if (scan.from.v >= first_page && !store_scan(s, &scan)) scan.from.v = DATA_SIZE_COMPLETE;
    size->upto = scan.from.v;
}

/* ---- the changes of one log entry ---- */

struct change {
    uint64_t upto;           /* Only the places below this one count. */
    uint64_t added, removed; /* In bytes. */
    bool is_unknown;         /* The size of a replaced version could not be read. */
};

static bool is_counted(const struct change *c, const struct node *n)
{
    return n->place < c->upto && !node_is_system(n);
}

static uint64_t size_of_node(const struct node *n)
{
    return n->what == NODE_RECORD ? size_at(n->place, n->key_len, n->value_len) : 0;
}

/* Subtracts the version in the storage engine that `n` replaces. Unlike engine_find(), this
 * function does not put a corrupt record into quarantine, since the record is being
 * replaced. */
static void remove_stored(struct store *s, struct change *c, const struct node *n)
{
    uint8_t buffer[SUFFIX_MAX];
    const struct data_key item = {n->place, suffix_of(node_key(n), buffer)};
    struct ekey at;
    struct bytes value;
    struct record r;

    if (s->root.gen == 0) return;
    ekey_data(&at, s->root.gen, item.place, item.suffix);
    const bool is_stored = s->config.kv.ops->get(s->reader, ekey_bytes(&at), &value);
    if ((s->quarantine != NULL && quarantine_has_record(s, &item)) ||
        (is_stored && !record_decode(value, &r)))
        c->is_unknown = true;
    else if (is_stored)
        c->removed += size_at(n->place, n->key_len, r.length);
}

/* Subtracts the committed version that `n` replaces, if there is one. */
static void remove_committed(struct store *s, struct change *c, const struct node *n)
{
    bool hidden;
    const struct node *old = committed_find(s, n->place, node_key(n), &hidden);

    if (old != NULL) c->removed += size_of_node(old);
    /* A page may be only in the storage engine although all keys are in memory. */
    else if (!hidden || key_place_kind((struct key_place){n->place}) == PLACE_PAGE)
        remove_stored(s, c, n);
}

/* Returns the first staged node of the newest entry that follows all wipes of that entry,
 * and sets *wiped if the entry has a wipe. */
static const struct node *first_of_entry(const struct store *s, struct log_index index, bool *wiped)
{
    const struct node *first = node_change(s->first_staged).v == index.v
                                   ? s->first_staged
                                   : node_links(s->draft.before)->later;

    for (const struct node *n = first; s->wipes > 0 && n != NULL; n = node_links(n)->later) {
        if (n->what != NODE_WIPE) continue;
        first = node_links(n)->later;
        *wiped = true;
    }
    return first;
}

void data_size_add_entry(struct store *s, struct log_index index, struct data_size *size,
                         bool bug_no_pages)
{
    bool wiped = false;

    if (s->last_staged == NULL || node_change(s->last_staged).v != index.v) return;
    const struct node *first = first_of_entry(s, index, &wiped);
    if (wiped) *size = (struct data_size){.upto = DATA_SIZE_COMPLETE};
    struct change c = {.upto = size->upto};
    if (bug_no_pages && c.upto > system_kind_place(0).v) c.upto = system_kind_place(0).v;

    for (const struct node *n = first; n != NULL; n = node_links(n)->later) {
        if (!is_counted(&c, n)) continue;
        if (node_links(n)->hidden.v == 0) c.added += size_of_node(n);
        /* A staged wipe has already removed all committed versions. */
        if (!n->hides && n->more <= 0 && s->wipes == 0) remove_committed(s, &c, n);
    }
    /* Subtract the replaced versions that earlier uncommitted entries had staged. */
    for (const struct node *n = wiped ? NULL : s->draft.hidden; n != NULL; n = node_links(n)->next)
        if (is_counted(&c, n) && node_change(n).v < index.v) c.removed += size_of_node(n);
    const int64_t growth = wiped ? 0 : page_undo_growth(s, index, c.upto);
    *(growth > 0 ? &c.added : &c.removed) += (uint64_t)(growth > 0 ? growth : -growth);

    if (c.is_unknown || c.removed > size->bytes + c.added)
        *size = (struct data_size){0};
    else
        size->bytes += c.added - c.removed;
}
