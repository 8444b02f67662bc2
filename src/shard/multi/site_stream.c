/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the effects of stream commands into writes of cells at a site (one server's replica of a
 * MODE multi shard). data/multi/crdt_stream.h describes the cells. This needs feature level 5.
 *
 * The commands emit the same effects as in MODE raft, where applying one effect also changes other
 * elements. Each such change is a write of its own here:
 *
 *  - Removing an entry first saves the stream's counters in the cell HEAD.
 *  - Removing a group or consumer first removes everything that belongs to it.
 *  - Writing a pending entry also writes its consumer and group. If the write survives a
 *    concurrent removal of those, they therefore survive too.
 *  - Other changes of the counters, of a consumer, and of a group that advances are amendments
 *    (data/multi/stream_amendment.h). Below feature level 6 they are ordinary writes.
 *  - A group's last delivered ID becomes a position (data/stream/stream_position.h). */
#include "base/coroutine.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "data/multi/crdt_stream.h"
#include "data/multi/stream_amendment.h"
#include "meta/meta.h"
#include "shard/multi/site.h"

/* The stream that one effect changes. */
struct stream_write {
    struct shard *shard;
    struct store_crdt_collection *stored;
    const struct crdt_collection_tree *visible;
    const struct tree *tree;
    struct buf field, value;
};

bool site_supports_streams(void *ctx)
{
    return shard_has_feature(ctx, META_FEATURE_MULTI_STREAMS);
}

static bool writes_amendments(const struct shard *s)
{
    return shard_has_feature(s, META_FEATURE_AMENDMENTS) &&
           !IS_MUTANT(s->config.mutant, site_stream_returns);
}

uint64_t site_next_writer(void *ctx)
{
    struct shard *s = ctx;
    struct stamp stamp = s->site->stamp;

    if (IS_MUTANT(s->config.mutant, site_stream_ids_collide)) return 0;
    if (!s->site->is_stamped) causal_next_stamp(s->site->causal, s->site->now, &stamp);
    return stamp.dot.writer;
}

/* ---- cells ---- */

static struct cell_name cell_name_of(struct stream_write *w, struct stream_key key)
{
    return (struct cell_name){ITEM_STREAM, stream_key_encode(&w->field, &key)};
}

static void remove_cell(struct stream_write *w, struct stream_key key)
{
    site_collection_write_cell(w->shard, w->stored, cell_name_of(w, key),
                               (struct effect){.kind = EFFECT_REMOVE});
}

static const struct reg *load_versions(struct stream_write *w, struct stream_key key)
{
    return &site_collection_load_cell(w->shard->site, &w->stored->crdt, cell_name_of(w, key))->reg;
}

/* Returns the version of `r` that the current log entry has written, or NULL. */
static const struct value_version *find_own_version(const struct stream_write *w,
                                                    const struct reg *r)
{
    const struct site *site = w->shard->site;

    return site->is_stamped ? reg_find_version(r, site->stamp.dot) : NULL;
}

/* Writes the bytes in w->value to the cell `key`. */
static void put_cell(struct stream_write *w, struct stream_key key, enum stream_version_kind kind)
{
    struct buf value = buf_new(w->value.mem);
    struct effect e = {.kind = EFFECT_PUT, .type = ITEM_STREAM, .value = buf_bytes(&w->value)};

    if (kind != STREAM_VERSION_ORDINARY && writes_amendments(w->shard)) {
        site_stamp_entry(w->shard);
        /* With an empty context, the write replaces no version. */
        e.has_context = stream_amendment_begin(&value, kind, load_versions(w, key),
                                               w->shard->site->stamp.dot);
        buf_put(&value, e.value.at, e.value.len);
        e.value = buf_bytes(&value);
    }
    site_collection_write_cell(w->shard, w->stored, cell_name_of(w, key), e);
    buf_free(&value);
}

/* Works like put_cell(), but a concurrent removal wins if the element exists or is a consumer. A
 * log entry has at most one version in a cell, so a base of the current entry is written again. */
static void amend_cell(struct stream_write *w, struct stream_key key)
{
    enum stream_version_kind kind = key.part == PART_CONSUMERS ? STREAM_VERSION_PROVISIONAL
                                                               : STREAM_VERSION_ORDINARY;
    struct tree_element element;

    if (stream_find_element(w->tree, &key, &element)) {
        const struct reg *r = load_versions(w, key);
        const struct value_version *own = find_own_version(w, r);
        const bool adopts = key.part == PART_GROUPS &&
                            !stream_amendment_has_kind(r, STREAM_VERSION_ORDINARY);

        kind = own != NULL ? stream_amendment_kind(own)
               : adopts    ? STREAM_VERSION_ADOPTION
                           : STREAM_VERSION_AMENDMENT;
    }
    put_cell(w, key, kind);
}

bool site_stream_remove_orphan(struct shard *s, struct store_crdt_collection *sb,
                               struct cell_name name)
{
    if (name.type != ITEM_STREAM ||
        !crdt_stream_is_orphan(crdt_collection_visible_tree(&sb->crdt, ITEM_STREAM), name.field,
                               site_collection_load_cell(s->site, &sb->crdt, name)))
        return false;
    site_collection_clean_element(s, sb, name);
    return true;
}

/* Keeps the consumers of a destroyed group out of the new group with the same name. */
static void remove_orphans(struct stream_write *w, struct bytes group)
{
    struct buf field = buf_new(w->field.mem);

    while (crdt_stream_next_consumer_cell(&w->stored->crdt, group, &field)) {
        (void)site_stream_remove_orphan(w->shard, w->stored,
                                        (struct cell_name){ITEM_STREAM, buf_bytes(&field)});
        coroutine_charge(w->shard->config.mem, WORK_ELEMENT);
    }
    buf_free(&field);
}

/* Copies the cell value of a group or consumer to w->value. Returns false if there is none. */
static bool load_owner(struct stream_write *w, struct stream_key key)
{
    struct tree_element element;

    if (!stream_find_element(w->tree, &key, &element)) return false;
    const struct bytes value = key.part == PART_GROUPS ? stream_group_decode(element.value).position
                                                       : element.value;
    buf_set(&w->value, value);
    return true;
}

/* Writes an existing group or consumer again, unless the current log entry has written it in a way
 * that survives a concurrent removal. */
static void rewrite_owner(struct stream_write *w, struct stream_key key)
{
    if (!load_owner(w, key)) return;
    const struct reg *r = load_versions(w, key);
    const struct value_version *own = find_own_version(w, r);

    if (own != NULL && stream_amendment_is_base(own)) return;
    put_cell(w, key,
             key.part == PART_CONSUMERS                              ? STREAM_VERSION_PROVISIONAL
             : stream_amendment_has_kind(r, STREAM_VERSION_ORDINARY) ? STREAM_VERSION_RENEWAL
                                                                     : STREAM_VERSION_ORDINARY);
}

/* Keeps a group that has survived its removal from disappearing with its last pending entry. */
static void adopt_group(struct stream_write *w, struct bytes group)
{
    const struct stream_key key = {.part = PART_GROUPS, .group = group};

    if (stream_amendment_needs_pending(load_versions(w, key)) && load_owner(w, key))
        put_cell(w, key, STREAM_VERSION_ADOPTION);
}

/* Removes all pending entries or consumers in a scope (stream_tree.h). */
static void remove_scope(struct stream_write *w, struct stream_key scope)
{
    struct buf consumer = buf_new(w->field.mem);
    struct stream_walk walk;

    for (bool found = true; found;) {
        struct stream_key key = scope;

        stream_seek(&walk, w->tree, &scope);
        found = stream_walk_next(&walk);
        if (found) {
            buf_set(&consumer, walk.key.consumer);
            key.consumer = buf_bytes(&consumer);
            key.id = walk.key.id;
        }
        stream_walk_end(&walk);
        if (key.part == PART_OWNED) key.part = PART_PENDING;
        if (found) remove_cell(w, key);
        coroutine_charge(w->shard->config.mem, 2 * WORK_ELEMENT);
    }
    buf_free(&consumer);
}

/* ---- the counters ---- */

static struct stream_head current_head(const struct stream_write *w)
{
    return stream_head_decode(w->visible->c.head);
}

/* Writes the cell HEAD so that the stream has the counters of `head` once its length is
 * head.length. */
static void write_counters(struct stream_write *w, struct stream_head head)
{
    const struct stream_head value = {.last_id = head.last_id,
                                      .max_deleted_id = head.max_deleted_id,
                                      .entries_added = max_u64(head.entries_added, head.length) -
                                                       head.length};

    stream_head_encode(&w->value, &value);
    amend_cell(w, (struct stream_key){.part = PART_HEAD});
}

/* Makes sure that the stream still exists when its last entry or group is gone. */
static void keep_stream(struct stream_write *w)
{
    struct tree_element element;

    if (!tree_find(w->tree, STREAM_HEAD_FIELD, &element)) write_counters(w, current_head(w));
}

static void count_removed_range(struct stream_write *w, const struct effect *e)
{
    struct stream_head head = current_head(w);
    const uint64_t n = tree_rank(w->tree, e->value) - tree_rank(w->tree, e->field);

    head.length -= n;
    if (n > 0) write_counters(w, head);
}

/* ---- groups ---- */

struct group_change {
    struct stream_position position;
    struct buf cursors;
};

/* Makes the position cover all entries up to `id` that this replica has. As in Redis, an ID beyond
 * `last_id` also skips future entries. */
static void cover_seen_entries(struct stream_write *w, struct group_change *g, struct stream_id id,
                               struct stream_id last_id)
{
    const struct shard *s = w->shard;
    const bool is_import = s->eval.request != NULL && s->eval.request->is_import;

    for (uint32_t i = 0; i < w->visible->n_spans; i++) {
        const struct writer_span span = crdt_tree_spans(w->visible)[i];
        const uint64_t n = stream_position_find_cursor(&g->position, span.first.writer).upto.n;

        stream_position_raise_cursor(
            &g->position, &g->cursors,
            (struct stream_cursor){{span.first.writer, max_u64(span.last, n)}, id});
    }
    stream_position_raise_cursor(&g->position, &g->cursors,
                                 (struct stream_cursor){s->site->stamp.dot, id});
    /* An import may send a group before its entries. The source of a mirror sends the group again
     * after a late entry. COPY writes all entries under the current dot, and needs no range. */
    if (is_import || (stream_id_less(last_id, id) && !s->site->intent.overwrites)) {
        g->position.skip_after = is_import ? STREAM_ID_MIN : last_id;
        g->position.skip_until = id;
    }
}

/* Sets the position for XGROUP CREATE, XGROUP SETID or a copy of a group. */
static void start_position(struct stream_write *w, struct group_change *g, bool is_new)
{
    const struct stream_id id = g->position.group.last_delivered_id;
    const struct stream_head head = current_head(w);
    const int64_t time = w->shard->site->stamp.time;
    const bool skips = stream_id_less(head.last_id, id) ||
                       (head.length > 0 &&
                        !stream_id_less(id, stream_first_id(w->tree, STREAM_ENTRIES)));

    g->position.rank = !is_new ? time : skips ? -time : 0;
    if (skips) cover_seen_entries(w, g, id, head.last_id);
}

/* Makes the position cover the entries in (from, to], which the group has just delivered. */
static void cover_delivered_entries(struct stream_write *w, struct group_change *g,
                                    const struct stream_position *old, struct stream_id from,
                                    struct stream_id to)
{
    struct stream_walk walk;

    stream_seek_after(&walk, w->tree, &(struct stream_key){.part = PART_ENTRIES, .id = from});
    while (stream_walk_next(&walk) && !stream_id_less(to, walk.key.id)) {
        struct dot dot = crdt_stream_entry_dot(w->visible, &walk.element);

        coroutine_charge(w->shard->config.mem, WORK_KEY);
        if (stream_position_covers(old, walk.key.id, dot)) continue;
        dot.n = max_u64(dot.n, stream_position_find_cursor(old, dot.writer).upto.n);
        stream_position_raise_cursor(&g->position, &g->cursors, (struct stream_cursor){dot, to});
    }
    stream_walk_end(&walk);
}

/* Moves the position of the stored group `value` forward. The stream's last ID is `last_id`. */
static void advance_position(struct stream_write *w, struct group_change *g, struct bytes value,
                             struct stream_id last_id)
{
    const struct stream_position old = crdt_stream_group_position(value);
    const struct stream_id from = stream_group_decode(value).last_delivered_id;
    const struct stream_group to = g->position.group;

    g->position = old;
    g->position.group.entries_read = to.entries_read;
    g->position.group.last_delivered_id = stream_id_max(old.group.last_delivered_id,
                                                        to.last_delivered_id);
    g->position.has_merged |= stream_id_less(from, old.group.last_delivered_id);
    /* The entries of these cursors are removed, also at every replica that receives this write. */
    stream_position_drop_cursors(&g->position, &g->cursors,
                                 stream_first_id(w->tree, STREAM_ENTRIES));
    if (stream_id_less(last_id, to.last_delivered_id))
        cover_seen_entries(w, g, to.last_delivered_id, last_id);
    else
        cover_delivered_entries(w, g, &old, from, to.last_delivered_id);
    if (IS_MUTANT(w->shard->config.mutant, site_stream_skips_late))
        g->position.skip_until = g->position.group.last_delivered_id;
}

static void write_group(struct stream_write *w, struct stream_key key, struct stream_group group,
                        bool advances)
{
    struct group_change g = {.position.group = group, .cursors = buf_new(w->field.mem)};
    struct tree_element old;

    site_stamp_entry(w->shard);
    const bool exists = stream_find_element(w->tree, &key, &old);
    if (!exists) remove_orphans(w, key.group);
    if (exists && advances)
        advance_position(w, &g, old.value, current_head(w).last_id);
    else
        start_position(w, &g, !exists);
    w->value.len = 0;
    stream_position_encode(&w->value, &g.position);
    buf_free(&g.cursors);
    /* XGROUP SETID must not bring back a destroyed group either. */
    if (advances || (exists && !w->shard->site->intent.overwrites))
        amend_cell(w, key);
    else
        put_cell(w, key, STREAM_VERSION_ORDINARY);
}

/* After XSETID has lowered the last ID, a group that is further ahead must skip the new entries up
 * to its own ID, as in Redis. */
static void skip_reused_ids(struct stream_write *w)
{
    struct buf groups = buf_new(w->field.mem);
    struct stream_key key = {.part = PART_GROUPS};
    struct stream_walk walk;
    struct bytes value;

    for (stream_seek(&walk, w->tree, &key); stream_walk_next(&walk);) {
        const struct stream_group g = stream_group_decode(walk.element.value);

        if (!stream_id_less(current_head(w).last_id, g.last_delivered_id)) continue;
        buf_put_blob(&groups, walk.key.group);
        buf_put_blob(&groups, stream_group_encode(&w->value, &g));
    }
    stream_walk_end(&walk);
    for (struct cursor in = cursor_of(buf_bytes(&groups));
         get_blob(&in, &key.group) && get_blob(&in, &value);)
        write_group(w, key, stream_group_decode(value), true);
    buf_free(&groups);
}

/* ---- effects ---- */

static void set_counters(struct stream_write *w, struct stream_head head)
{
    const struct stream_head old = current_head(w);

    head.length = old.length;
    write_counters(w, head);
    if (stream_id_less(head.last_id, old.last_id)) skip_reused_ids(w);
}

static void write_consumer(struct stream_write *w, struct stream_key key,
                           struct stream_consumer consumer)
{
    const struct stream_key group = {.part = PART_GROUPS, .group = key.group};
    struct tree_element element;
    const bool amends = writes_amendments(w->shard) &&
                        stream_find_element(w->tree, &group, &element);

    if (!amends) rewrite_owner(w, group);
    stream_consumer_encode(&w->value, &consumer);
    if (amends)
        amend_cell(w, key);
    else
        put_cell(w, key, STREAM_VERSION_ORDINARY);
}

/* Returns whether the effect's own cell still has to be written. */
static bool prepare_put(struct stream_write *w, struct stream_key key, struct bytes value)
{
    if (key.part == PART_ENTRIES) {
        keep_stream(w);
        return true;
    }
    if (key.part == PART_CONSUMERS) {
        write_consumer(w, key, stream_consumer_decode(value));
        return false;
    }
    if (key.part == PART_HEAD) {
        set_counters(w, stream_head_decode(value));
        return false;
    }
    if (key.part == PART_GROUPS) {
        keep_stream(w);
        write_group(w, key, stream_group_decode(value), w->shard->site->intent.advances_group);
        return false;
    }
    rewrite_owner(w, (struct stream_key){.part = PART_GROUPS, .group = key.group});
    rewrite_owner(w, (struct stream_key){.part = PART_CONSUMERS,
                                         .group = key.group,
                                         .consumer = stream_pending_decode(value).consumer});
    return true;
}

/* Returns whether the element exists. */
static bool prepare_removal(struct stream_write *w, struct stream_key key)
{
    struct stream_head head = current_head(w);
    struct tree_element element;

    if (!stream_find_element(w->tree, &key, &element)) return false;
    if (key.part == PART_ENTRIES) {
        head.length--;
        head.max_deleted_id = stream_id_max(head.max_deleted_id, key.id);
        write_counters(w, head);
    } else if (key.part == PART_CONSUMERS) {
        key.part = PART_OWNED;
        adopt_group(w, key.group);
        remove_scope(w, key);
    } else if (key.part == PART_PENDING) {
        adopt_group(w, key.group);
    } else if (key.part == PART_GROUPS) {
        keep_stream(w);
        remove_scope(w, (struct stream_key){.part = PART_CONSUMERS, .group = key.group});
        remove_scope(w, (struct stream_key){.part = PART_PENDING, .group = key.group});
    }
    return true;
}

bool site_stream_prepare_effect(struct shard *s, struct store_crdt_collection *sb,
                                const struct effect *e)
{
    const struct crdt_collection_tree *t = crdt_collection_visible_tree(&sb->crdt, ITEM_STREAM);

    /* XADD writes a missing cell HEAD, so that a later removal has a version to amend. */
    if (LIKELY(e->kind == EFFECT_PUT && e->field.at[0] == PART_ENTRIES) &&
        (t->c.tree.count > stream_head_decode(t->c.head).length || !writes_amendments(s)))
        return true;

    struct stream_write w = {s, sb, t, &t->c.tree, buf_new(t->mem), buf_new(t->mem)};
    struct stream_key key;
    bool remains = true;

    check(stream_key_decode(e->field, &key));
    if (e->kind == EFFECT_REMOVE_RANGE)
        count_removed_range(&w, e);
    else if (e->kind == EFFECT_PUT)
        remains = prepare_put(&w, key, e->value);
    else
        remains = prepare_removal(&w, key);
    buf_free(&w.field);
    buf_free(&w.value);
    return remains;
}
