/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XINFO STREAM, XINFO GROUPS and XINFO CONSUMERS. */
#include "data/stream/stream.h"

enum { FULL_COUNT_DEFAULT = 10 };

struct xinfo_state {
    struct stream s;
    struct reply *r;
    struct stream_id first_id;
    bool full;
    uint64_t max_entries; /* With FULL: the maximum number of entries in each list. */
};

typedef void xinfo_reply_fn(struct xinfo_state *i, const struct stream_walk *w);

static void reply_scope_elements(struct xinfo_state *i, const struct stream_key *scope,
                                 uint64_t max_elements, xinfo_reply_fn *reply_element)
{
    const size_t start = i->r->out->len;
    struct stream_walk w;
    uint64_t n = 0;

    stream_seek(&w, i->s.tree, scope);
    for (; n < max_elements && stream_walk_next(&w) &&
           stream_check_reply_space(&i->s, w.element.key.len);
         n++)
        reply_element(i, &w);
    stream_walk_end(&w);
    stream_reply_insert_array(i->r, start, n);
}

static void reply_id_pair(struct reply *r, const char *name, struct stream_id id)
{
    reply_bulk_str(r, name);
    stream_reply_id(r, id);
}

static void reply_pair_if_known(struct reply *r, const char *name, bool known, int64_t v)
{
    reply_bulk_str(r, name);
    if (known)
        reply_int(r, v);
    else
        reply_null(r);
}

static void reply_pending_info(struct xinfo_state *i, const struct stream_walk *w)
{
    const bool of_group = w->key.part == PART_PENDING;
    struct stream_pending p;

    stream_find_pending(&i->s, w->key.id, &p);
    reply_array(i->r, of_group ? 4 : 3);
    stream_reply_id(i->r, w->key.id);
    if (of_group) reply_bulk(i->r, p.consumer);
    reply_int(i->r, p.delivered_ms);
    reply_int(i->r, (int64_t)p.delivery_count);
}

static void reply_pel_pairs(struct xinfo_state *i, const struct stream_key *scope)
{
    reply_map_field_uint(i->r, "pel-count", stream_count_in_scope(i->s.tree, scope));
    reply_bulk_str(i->r, "pending");
    reply_scope_elements(i, scope, i->max_entries, reply_pending_info);
}

static void reply_consumer_info(struct xinfo_state *i, const struct stream_walk *w)
{
    const struct stream_key owned = stream_consumer_pending_key(&i->s, w->key.consumer,
                                                                STREAM_ID_MIN);
    const struct stream_consumer c = stream_consumer_decode(w->element.value);

    reply_map(i->r, i->full ? 5 : 4);
    reply_bulk_str(i->r, "name");
    reply_bulk(i->r, w->key.consumer);
    if (i->full) {
        reply_map_field_int(i->r, "seen-time", c.seen_ms);
        reply_map_field_int(i->r, "active-time", c.active_ms);
        reply_pel_pairs(i, &owned);
        return;
    }
    reply_map_field_uint(i->r, "pending", stream_count_in_scope(i->s.tree, &owned));
    reply_map_field_int(i->r, "idle", stream_idle_ms(&i->s, c.seen_ms));
    reply_map_field_int(i->r, "inactive",
                        c.active_ms == STREAM_UNKNOWN ? STREAM_UNKNOWN
                                                      : stream_idle_ms(&i->s, c.active_ms));
}

/* Returns the number of entries that the group `g` has yet to deliver. `p` is its position. */
static uint64_t count_new_entries(const struct stream *s, const struct stream_group *g,
                                  const struct stream_position *p)
{
    struct stream_key key = {.part = PART_ENTRIES, .id = g->last_delivered_id};
    struct buf field = eval_scratch_buf(s->call);
    struct stream_walk w;
    uint64_t n = 0;

    stream_seek_after(&w, s->tree, &key);
    while (stream_walk_next(&w) && !stream_id_less(p->group.last_delivered_id, w.key.id))
        n += !stream_group_has_passed(s, g, w.key.id, &w.element);
    stream_walk_end(&w);
    key.id = p->group.last_delivered_id;
    if (stream_id_increment(&key.id))
        n += s->tree->count - tree_rank(s->tree, stream_key_encode(&field, &key));
    buf_free(&field);
    return n;
}

/* In MODE multi, concurrent readers and late entries make the group's counter inexact. Replies with
 * numbers from the stored entries in that case, and returns whether it has replied. */
static bool reply_counted_progress(const struct xinfo_state *i, const struct stream_group *g)
{
    struct stream_position p;

    if (!i->s.call->is_multi_master || !stream_position_decode(g->position, &p)) return false;
    if (!p.has_merged && stream_id_equal(g->last_delivered_id, p.group.last_delivered_id))
        return false;
    const uint64_t lag = count_new_entries(&i->s, g, &p);
    reply_map_field_uint(i->r, "entries-read", i->s.head.entries_added - lag);
    reply_map_field_uint(i->r, "lag", lag);
    return true;
}

static void reply_group_progress(const struct xinfo_state *i, struct stream_group g)
{
    const struct stream_head *head = &i->s.head;
    const bool gap = stream_has_gap(head, i->first_id, g.last_delivered_id);

    reply_id_pair(i->r, "last-delivered-id", g.last_delivered_id);
    if (reply_counted_progress(i, &g)) return;
    reply_pair_if_known(i->r, "entries-read", g.entries_read != STREAM_UNKNOWN, g.entries_read);
    if (head->length == 0 || (stream_id_less(g.last_delivered_id, i->first_id) && !gap))
        g.entries_read = (int64_t)(head->entries_added - head->length);
    else if (g.entries_read == STREAM_UNKNOWN || gap)
        g.entries_read = stream_entries_added_until(head, i->first_id, g.last_delivered_id);
    reply_pair_if_known(i->r, "lag", g.entries_read != STREAM_UNKNOWN,
                        (int64_t)(head->entries_added - (uint64_t)g.entries_read));
}

static void reply_group_info(struct xinfo_state *i, const struct stream_walk *w)
{
    const struct stream_key consumers = {.part = PART_CONSUMERS, .group = w->key.group};
    const struct stream_key pending = {.part = PART_PENDING, .group = w->key.group};

    i->s.group_name = w->key.group;
    reply_map(i->r, i->full ? 7 : 6);
    reply_bulk_str(i->r, "name");
    reply_bulk(i->r, w->key.group);
    if (!i->full) {
        reply_map_field_uint(i->r, "consumers", stream_count_in_scope(i->s.tree, &consumers));
        reply_map_field_uint(i->r, "pending", stream_count_in_scope(i->s.tree, &pending));
    }
    reply_group_progress(i, stream_group_decode(w->element.value));
    if (i->full) {
        reply_pel_pairs(i, &pending);
        reply_bulk_str(i->r, "consumers");
        reply_scope_elements(i, &consumers, UINT64_MAX, reply_consumer_info);
    }
}

static void reply_entry_info(struct xinfo_state *i, const struct stream_walk *w)
{
    stream_reply_entry(&i->s, w->key.id, &w->element);
}

static void reply_first_or_last_entry(struct xinfo_state *i, const char *name, bool last)
{
    const struct stream_range range = {.to = STREAM_ID_MAX, .max_entries = 1, .backwards = last};

    reply_bulk_str(i->r, name);
    if (stream_reply_range(&i->s, &range) == 0) reply_null(i->r);
}

static bool parse_full_option(const struct command_call *call, struct xinfo_state *i)
{
    const bool counts = call->n_args == 6 && stream_is_option(call, 4, "count");
    int64_t count = FULL_COUNT_DEFAULT;

    if (call->n_args == 3) return true;
    if (!bytes_equal_nocase(call->args[3], "full") || (call->n_args > 4 && !counts))
        return stream_reply_subcommand_error(call, "XINFO");
    if (counts && !eval_parse_int_arg(call, 5, &count)) return false;
    i->full = true;
    i->max_entries = count > 0 ? (uint64_t)count : count == 0 ? UINT64_MAX : FULL_COUNT_DEFAULT;
    return true;
}

static void reply_stream_info(struct xinfo_state *i)
{
    const struct stream_key groups = {.part = PART_GROUPS};
    const struct stream_head *head = &i->s.head;
    const uint64_t nodes = (head->length + STREAM_NODE_ENTRIES - 1) / STREAM_NODE_ENTRIES;

    reply_map(i->r, i->full ? 9 : 10);
    reply_map_field_uint(i->r, "length", head->length);
    reply_map_field_uint(i->r, "radix-tree-keys", nodes);
    reply_map_field_uint(i->r, "radix-tree-nodes", nodes + 1);
    reply_id_pair(i->r, "last-generated-id", head->last_id);
    reply_id_pair(i->r, "max-deleted-entry-id", head->max_deleted_id);
    reply_map_field_int(i->r, "entries-added", (int64_t)head->entries_added);
    reply_id_pair(i->r, "recorded-first-entry-id", i->first_id);
    if (i->full) {
        reply_bulk_str(i->r, "entries");
        reply_scope_elements(i, &STREAM_ENTRIES, i->max_entries, reply_entry_info);
        reply_bulk_str(i->r, "groups");
        reply_scope_elements(i, &groups, UINT64_MAX, reply_group_info);
    } else {
        reply_map_field_uint(i->r, "groups", stream_count_in_scope(i->s.tree, &groups));
        reply_first_or_last_entry(i, "first-entry", false);
        reply_first_or_last_entry(i, "last-entry", true);
    }
}

void eval_xinfo(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    struct xinfo_state i = {.r = call->reply};

    if (!stream_open(&i.s, call, call->args[2])) return;
    i.first_id = stream_first_id(i.s.tree, STREAM_ENTRIES);
    if (!stream_exists(&i.s)) {
        eval_reply_error(call, ERROR_NO_SUCH_KEY);
    } else if (call->command->id == COMMAND_XINFO_STREAM) {
        if (parse_full_option(call, &i)) reply_stream_info(&i);
    } else if (call->command->id == COMMAND_XINFO_GROUPS) {
        reply_scope_elements(&i, &(struct stream_key){.part = PART_GROUPS}, UINT64_MAX,
                             reply_group_info);
    } else if (stream_require_group(&i.s, call->args[3], ERROR_X_NO_GROUP)) {
        const struct stream_key all = {.part = PART_CONSUMERS, .group = call->args[3]};
        reply_scope_elements(&i, &all, UINT64_MAX, reply_consumer_info);
    }
    stream_reply_finish(&i.s, start);
    stream_close(&i.s);
}
