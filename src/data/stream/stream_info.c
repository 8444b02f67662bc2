/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XINFO STREAM, XINFO GROUPS and XINFO CONSUMERS. */
#include "data/stream/stream.h"

enum { FULL_COUNT = 10 };

struct info {
    struct stream s;
    struct reply *r;
    struct stream_id first;
    bool full;
    uint64_t most; /* With FULL: the maximum number of entries in each list. */
};

typedef void give(struct info *i, const struct stream_walk *w);

static void reply_each(struct info *i, const struct stream_key *scope, uint64_t most, give *one)
{
    const size_t start = i->r->out->len;
    struct stream_walk w;
    uint64_t n = 0;

    stream_seek(&w, i->s.tree, scope);
    for (; n < most && stream_next(&w) && stream_reply_room(&i->s, w.element.key.len); n++)
        one(i, &w);
    stream_walk_end(&w);
    stream_reply_array_at(i->r, start, n);
}

static void pair_id(struct reply *r, const char *name, struct stream_id id)
{
    reply_bulk_str(r, name);
    stream_reply_id(r, id);
}

static void pair_if_known(struct reply *r, const char *name, bool known, int64_t v)
{
    reply_bulk_str(r, name);
    if (known)
        reply_int(r, v);
    else
        reply_null(r);
}

static void give_pending(struct info *i, const struct stream_walk *w)
{
    const bool of_group = w->at.part == PART_PENDING;
    struct stream_pending p;

    stream_pending_find(&i->s, w->at.id, &p);
    reply_array(i->r, of_group ? 4 : 3);
    stream_reply_id(i->r, w->at.id);
    if (of_group) reply_bulk(i->r, p.consumer);
    reply_int(i->r, p.delivered_ms);
    reply_int(i->r, (int64_t)p.deliveries);
}

static void pairs_pending(struct info *i, const struct stream_key *scope)
{
    reply_pair_uint(i->r, "pel-count", stream_count(i->s.tree, scope));
    reply_bulk_str(i->r, "pending");
    reply_each(i, scope, i->most, give_pending);
}

static void give_consumer(struct info *i, const struct stream_walk *w)
{
    const struct stream_key owned = stream_owned_key(&i->s, w->at.consumer, STREAM_ID_MIN);
    const struct stream_consumer c = stream_consumer_decode(w->element.value);

    reply_map(i->r, i->full ? 5 : 4);
    reply_bulk_str(i->r, "name");
    reply_bulk(i->r, w->at.consumer);
    if (i->full) {
        reply_pair_int(i->r, "seen-time", c.seen_ms);
        reply_pair_int(i->r, "active-time", c.active_ms);
        pairs_pending(i, &owned);
        return;
    }
    reply_pair_uint(i->r, "pending", stream_count(i->s.tree, &owned));
    reply_pair_int(i->r, "idle", stream_idle_ms(&i->s, c.seen_ms));
    reply_pair_int(i->r, "inactive",
                   c.active_ms == STREAM_UNKNOWN ? STREAM_UNKNOWN
                                                 : stream_idle_ms(&i->s, c.active_ms));
}

static void pairs_progress(const struct info *i, struct stream_group g)
{
    const struct stream_head *head = &i->s.head;
    const bool gap = stream_has_gap(head, i->first, g.last);

    pair_id(i->r, "last-delivered-id", g.last);
    pair_if_known(i->r, "entries-read", g.read != STREAM_UNKNOWN, g.read);
    if (head->length == 0 || (stream_id_less(g.last, i->first) && !gap))
        g.read = (int64_t)(head->added - head->length);
    else if (g.read == STREAM_UNKNOWN || gap)
        g.read = stream_added_upto(head, i->first, g.last);
    pair_if_known(i->r, "lag", g.read != STREAM_UNKNOWN, (int64_t)(head->added - (uint64_t)g.read));
}

static void give_group(struct info *i, const struct stream_walk *w)
{
    const struct stream_key consumers = {.part = PART_CONSUMERS, .group = w->at.group};
    const struct stream_key pending = {.part = PART_PENDING, .group = w->at.group};

    i->s.group_name = w->at.group;
    reply_map(i->r, i->full ? 7 : 6);
    reply_bulk_str(i->r, "name");
    reply_bulk(i->r, w->at.group);
    if (!i->full) {
        reply_pair_uint(i->r, "consumers", stream_count(i->s.tree, &consumers));
        reply_pair_uint(i->r, "pending", stream_count(i->s.tree, &pending));
    }
    pairs_progress(i, stream_group_decode(w->element.value));
    if (i->full) {
        pairs_pending(i, &pending);
        reply_bulk_str(i->r, "consumers");
        reply_each(i, &consumers, UINT64_MAX, give_consumer);
    }
}

static void give_entry(struct info *i, const struct stream_walk *w)
{
    stream_reply_entry(&i->s, w->at.id, &w->element);
}

static void pair_edge(struct info *i, const char *name, bool last)
{
    const struct stream_range range = {.to = STREAM_ID_MAX, .most = 1, .backwards = last};

    reply_bulk_str(i->r, name);
    if (stream_reply_range(&i->s, &range) == 0) reply_null(i->r);
}

static bool full_read(const struct command_call *call, struct info *i)
{
    const bool counts = call->n_args == 6 && stream_is_option(call, 4, "count");
    int64_t count = FULL_COUNT;

    if (call->n_args == 3) return true;
    if (!bytes_equal_nocase(call->args[3], "full") || (call->n_args > 4 && !counts))
        return stream_refuse_subcommand(call, "XINFO");
    if (counts && !eval_arg_i64(call, 5, &count)) return false;
    i->full = true;
    i->most = count > 0 ? (uint64_t)count : count == 0 ? UINT64_MAX : FULL_COUNT;
    return true;
}

static void reply_stream(struct info *i)
{
    const struct stream_key groups = {.part = PART_GROUPS};
    const struct stream_head *head = &i->s.head;
    const uint64_t nodes = (head->length + STREAM_NODE_ENTRIES - 1) / STREAM_NODE_ENTRIES;

    reply_map(i->r, i->full ? 9 : 10);
    reply_pair_uint(i->r, "length", head->length);
    reply_pair_uint(i->r, "radix-tree-keys", nodes);
    reply_pair_uint(i->r, "radix-tree-nodes", nodes + 1);
    pair_id(i->r, "last-generated-id", head->last);
    pair_id(i->r, "max-deleted-entry-id", head->deleted);
    reply_pair_int(i->r, "entries-added", (int64_t)head->added);
    pair_id(i->r, "recorded-first-entry-id", i->first);
    if (i->full) {
        reply_bulk_str(i->r, "entries");
        reply_each(i, &STREAM_ENTRIES, i->most, give_entry);
        reply_bulk_str(i->r, "groups");
        reply_each(i, &groups, UINT64_MAX, give_group);
    } else {
        reply_pair_uint(i->r, "groups", stream_count(i->s.tree, &groups));
        pair_edge(i, "first-entry", false);
        pair_edge(i, "last-entry", true);
    }
}

void eval_xinfo(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    struct info i = {.r = call->reply};

    if (!stream_open(&i.s, call, call->args[2])) return;
    i.first = stream_first(i.s.tree, STREAM_ENTRIES);
    if (!stream_exists(&i.s)) {
        eval_refuse(call, ERROR_NO_SUCH_KEY);
    } else if (call->command->id == COMMAND_XINFO_STREAM) {
        if (full_read(call, &i)) reply_stream(&i);
    } else if (call->command->id == COMMAND_XINFO_GROUPS) {
        reply_each(&i, &(struct stream_key){.part = PART_GROUPS}, UINT64_MAX, give_group);
    } else if (stream_group_need(&i.s, call->args[3], ERROR_X_NO_GROUP)) {
        const struct stream_key all = {.part = PART_CONSUMERS, .group = call->args[3]};
        reply_each(&i, &all, UINT64_MAX, give_consumer);
    }
    stream_reply_end(&i.s, start);
    stream_close(&i.s);
}
