/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XREAD and XREADGROUP. A reply that reaches the size limit ends early, as if
 * COUNT were smaller. An error would be wrong there, because entries that are already
 * marked as delivered must reach their consumer. */
#include <stdckdint.h>

#include "base/mutation.h"
#include "data/stream/stream.h"

struct xread_state {
    const struct command_call *call;
    bool is_xreadgroup, no_ack, blocks;
    int64_t timeout_ms;   /* The BLOCK timeout; 0 means no timeout. */
    uint64_t max_entries; /* Maximum number of entries per stream. */
    uint32_t group_at;    /* Argument index of the group name. The consumer is next. */
    /* Index of the first key argument, and the number of keys. One ID per key follows the
     * keys. */
    uint32_t keys_at, n_keys;
    enum error_code reply_error;
};

/* ---- Arguments ---- */

uint32_t next_key_of_xread(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    /* Maximum number of arguments before STREAMS. This function scans those arguments
     * again for each key, so an unlimited number would take quadratic time. */
    enum { OPTIONS_MAX = 64 };
    uint32_t at = 1;

    while (at < n_args && !bytes_equal_nocase(args[at], "streams")) {
        if (at > OPTIONS_MAX) return 0;
        at += bytes_equal_nocase(args[at], "group")   ? 3
              : bytes_equal_nocase(args[at], "noack") ? 1
                                                      : 2;
    }
    if (at >= n_args || (n_args - at - 1) % 2 != 0) return 0;
    const uint32_t next = (after > at ? after : at) + 1;
    return next <= at + (n_args - at - 1) / 2 ? next : 0;
}

static bool parse_block_timeout(struct xread_state *r, uint32_t at)
{
    const struct command_call *call = r->call;
    int64_t until_ms;

    r->blocks = true;
    if (!parse_i64(call->args[at], &r->timeout_ms)) return eval_fail(call, ERROR_X_BLOCK);
    if (r->timeout_ms < 0) return eval_fail(call, ERROR_TIMEOUT_BELOW);
    return !ckd_add(&until_ms, r->timeout_ms, call->now.ms) || eval_fail(call, ERROR_TIMEOUT_RANGE);
}

/* Locates the keys and IDs after the word STREAMS, which is argument `at`. Returns false
 * after replying with an error. */
static bool parse_streams_args(struct xread_state *r, uint32_t at)
{
    const struct command_call *call = r->call;

    r->keys_at = at + 1;
    r->n_keys = (call->n_args - r->keys_at) / 2;
    if ((call->n_args - r->keys_at) % 2 != 0) {
        reply_errorf(call->reply, error_by_code(ERROR_X_UNBALANCED)->text, call->command->name,
                     r->is_xreadgroup ? ">" : "$");
        return false;
    }
    if (next_key_of_xread(0, call->args, call->n_args) != r->keys_at)
        return eval_fail(call, ERROR_SYNTAX);
    if (!r->is_xreadgroup) return true;
    if (r->group_at == 0) return eval_fail(call, ERROR_X_GROUP_MISSING);
    return stream_check_name_arg(call, r->group_at + 1);
}

static bool parse_xread_options(struct xread_state *r)
{
    const struct command_call *call = r->call;
    int64_t count = 0;
    uint32_t i = 1;

    for (; !stream_is_option(call, i, "streams"); i++) {
        if (stream_is_option(call, i, "block")) {
            if (!parse_block_timeout(r, ++i)) return false;
        } else if (stream_is_option(call, i, "count")) {
            if (!eval_parse_int_arg(call, ++i, &count)) return false;
        } else if (i + 2 < call->n_args && stream_is_option(call, i, "group")) {
            if (!r->is_xreadgroup) return eval_fail(call, ERROR_X_GROUP_OPTION);
            r->group_at = i + 1;
            i += 2;
        } else if (i < call->n_args && bytes_equal_nocase(call->args[i], "noack")) {
            if (!r->is_xreadgroup) return eval_fail(call, ERROR_X_NOACK_OPTION);
            r->no_ack = true;
        } else {
            return eval_fail(call, ERROR_SYNTAX);
        }
    }
    r->max_entries = count > 0 ? (uint64_t)count : UINT64_MAX;
    if (r->is_xreadgroup && r->max_entries > STREAM_DELIVERIES_MAX)
        r->max_entries = STREAM_DELIVERIES_MAX;
    return parse_streams_args(r, i);
}

static bool is_last_entry_id(struct bytes id)
{
    return bytes_equal(id, BYTES_OF("+"));
}

/* Returns the ID just before the last entry, or 0-0 if the stream is empty. */
static struct stream_id before_last_entry(const struct stream *s)
{
    struct stream_id id = stream_last_id(s->tree, STREAM_ENTRIES);

    stream_id_decrement(&id);
    return id;
}

/* Parses the ID after which a stream is read. As in Redis, ">" is represented by the
 * maximum ID. Returns false after replying with an error. */
static bool parse_start_id(const struct xread_state *r, struct stream *s, uint32_t at,
                           struct stream_id *after)
{
    const struct command_call *call = r->call;

    if (r->is_xreadgroup &&
        !stream_require_group(s, call->args[r->group_at], ERROR_X_NO_GROUP_READ))
        return false;
    if (bytes_equal(call->args[at], BYTES_OF("$"))) {
        *after = s->head.last_id;
        return !r->is_xreadgroup || eval_fail(call, ERROR_X_ID_LAST);
    }
    if (is_last_entry_id(call->args[at])) {
        *after = before_last_entry(s);
        return !r->is_xreadgroup || eval_fail(call, ERROR_X_ID_PLUS);
    }
    if (bytes_equal(call->args[at], BYTES_OF(">"))) {
        *after = STREAM_ID_MAX;
        return r->is_xreadgroup || eval_fail(call, ERROR_X_ID_NEW);
    }
    return stream_parse_id_arg(call, at, after);
}

static bool open_nth_stream(const struct xread_state *r, uint32_t nth, struct stream *s,
                            struct stream_id *after)
{
    if (!stream_open(s, r->call, r->call->args[r->keys_at + nth])) return false;
    if (parse_start_id(r, s, r->keys_at + r->n_keys + nth, after)) return true;
    stream_close(s);
    return false;
}

/* ---- Delivering entries to a consumer group ---- */

static void advance_group(struct stream *s, struct stream_id first, struct stream_id id)
{
    struct stream_group *g = &s->group;

    if (g->entries_read != STREAM_UNKNOWN && !stream_id_less(g->last_delivered_id, first) &&
        !stream_has_gap(&s->head, first, g->last_delivered_id))
        g->entries_read = (int64_t)((uint64_t)g->entries_read + 1);
    else if (s->head.entries_added > 0)
        g->entries_read = stream_entries_added_until(&s->head, first, id);
    g->last_delivered_id = id;
}

/* Advances `key` to the next element of its scope. Skips the entries that `group` has passed,
 * unless `group` is NULL. Returns false if there is no such element. */
static bool next_in_scope(const struct stream *s, const struct stream_group *group,
                          struct stream_key *key, struct tree_element *out)
{
    struct stream_walk w;
    bool found;

    stream_seek_after(&w, s->tree, key);
    do {
        found = stream_walk_next(&w);
    } while (found && group != NULL && stream_group_has_passed(s, group, w.key.id, &w.element));
    if (found) {
        key->id = w.key.id;
        *out = w.element;
    }
    stream_walk_end(&w);
    return found;
}

static uint64_t deliver_new_entries(const struct xread_state *r, struct stream *s,
                                    struct bytes consumer)
{
    const struct stream_pending pending = {r->call->now.ms, 1, consumer};
    const struct stream_id first = stream_first_id(s->tree, STREAM_ENTRIES);
    struct stream_key key = {.part = PART_ENTRIES, .id = s->group.last_delivered_id};
    struct buf position = eval_scratch_buf(r->call);
    struct stream_group before = s->group;
    struct tree_element entry;
    uint64_t n = 0;

    buf_put(&position, before.position.at, before.position.len);
    before.position = buf_bytes(&position);
    for (; n < r->max_entries && next_in_scope(s, &before, &key, &entry) &&
           stream_reply_entry(s, key.id, &entry);
         n++) {
        advance_group(s, first, key.id);
        if (!r->no_ack) stream_put_pending(s, key.id, &pending);
    }
    buf_free(&position);
    if (n > 0) stream_put_group(s);
    return n;
}

static uint64_t redeliver_pending_entries(const struct xread_state *r, struct stream *s,
                                          struct stream_key owned)
{
    struct reply *reply = r->call->reply;
    struct stream_pending pending;
    struct tree_element entry;
    uint64_t n = 0;

    for (; n < r->max_entries && next_in_scope(s, NULL, &owned, &entry) &&
           stream_check_reply_space(s, 0);
         n++) {
        const struct stream_key key = {.part = PART_ENTRIES, .id = owned.id};
        if (!stream_find_element(s->tree, &key, &entry)) {
            reply_array(reply, 2);
            stream_reply_id(reply, key.id);
            reply_null_array(reply);
            continue;
        }
        if (!stream_reply_entry(s, key.id, &entry)) break;
        stream_find_pending(s, key.id, &pending);
        pending.delivered_ms = r->call->now.ms;
        pending.delivery_count++;
        stream_put_pending(s, key.id, &pending);
    }
    return n;
}

/* ---- The reply ---- */

/* Writes one stream's entries and sets *n to their number. Returns whether the stream
 * appears in the reply. A request for a consumer's pending entries always appears, even
 * if there are none. */
static bool reply_entries(const struct xread_state *r, struct stream *s, struct stream_id after,
                          uint64_t *n)
{
    if (!r->is_xreadgroup) {
        struct stream_range range = {
            .from = after, .to = STREAM_ID_MAX, .max_entries = r->max_entries};
        *n = stream_id_increment(&range.from) ? stream_reply_range(s, &range) : 0;
        return *n > 0;
    }
    const struct bytes consumer = r->call->args[r->group_at + 1];
    const bool history = !stream_id_equal(after, STREAM_ID_MAX);
    *n = history ? redeliver_pending_entries(r, s, stream_consumer_pending_key(s, consumer, after))
                 : deliver_new_entries(r, s, consumer);
    if (*n == 0 && s->reply_error != ERROR_NONE) return false;
    stream_touch_consumer(s, consumer, *n > 0 && !history && !r->no_ack);
    return *n > 0 || history;
}

static bool reply_nth_stream(struct xread_state *r, uint32_t nth)
{
    struct reply *reply = r->call->reply;
    const size_t start = reply->out->len;
    struct stream_id after;
    struct stream s;
    uint64_t n;

    /* The stream was valid a moment ago, so a read has failed, and the shard discards the reply. */
    if (!open_nth_stream(r, nth, &s, &after)) {
        reply->out->len = start;
        return false;
    }
    const bool found = reply_entries(r, &s, after, &n);
    if (found) {
        const size_t end = reply->out->len;
        if (reply->version == 2) reply_array(reply, 2);
        reply_bulk(reply, s.e.key);
        reply_array(reply, n);
        stream_reply_move_tail(reply, end, start);
    }
    r->reply_error = s.reply_error;
    stream_close(&s);
    return found;
}

void eval_xread(const struct command_call *call)
{
    struct xread_state r = {.call = call, .is_xreadgroup = call->command->id == COMMAND_XREADGROUP};
    const size_t start = call->reply->out->len;
    uint64_t found = 0;

    if (!parse_xread_options(&r)) return;
    /* Validate all streams first, so that the command cannot fail after it has marked
     * entries as delivered. */
    for (uint32_t i = 0; i < r.n_keys; i++) {
        struct stream_id after;
        struct stream s;
        if (!open_nth_stream(&r, i, &s, &after)) return;
        stream_close(&s);
    }
    for (uint32_t i = 0; i < r.n_keys && r.reply_error == ERROR_NONE; i++)
        found += reply_nth_stream(&r, i);

    if (found > 0 && (r.reply_error == ERROR_NONE || !call->is_in_compound_write)) {
        const size_t end = call->reply->out->len;
        (call->reply->version == 2 ? reply_array : reply_map)(call->reply, found);
        stream_reply_move_tail(call->reply, end, start);
    } else if (r.reply_error != ERROR_NONE) {
        call->reply->out->len = start;
        eval_reply_error(call, r.reply_error);
    } else {
        reply_null_array(call->reply);
    }
}

/* ---- BLOCK ---- */

bool stream_parse_blocking(const struct command_call *call, struct blocking_call *b)
{
    struct xread_state r = {.call = call, .is_xreadgroup = call->command->id == COMMAND_XREADGROUP};
    struct stream_id id;

    if (!parse_xread_options(&r) || !r.blocks) return false;
    for (uint32_t at = r.keys_at + r.n_keys; at < call->n_args; at++) {
        if (bytes_equal_nocase(call->args[at], r.is_xreadgroup ? ">" : "$")) continue;
        if (!r.is_xreadgroup && is_last_entry_id(call->args[at])) continue;
        /* A request for a consumer's pending entries never blocks, even if there are
         * none. */
        if (r.is_xreadgroup || !stream_id_parse(call->args[at], &id)) return false;
    }
    b->type = ITEM_STREAM;
    b->first_key = r.keys_at;
    b->n_keys = r.n_keys;
    b->timeout_ms = (uint64_t)r.timeout_ms;
    if (r.is_xreadgroup) b->group = call->args[r.group_at];
    return true;
}

static uint64_t count_entries_after(struct stream *s, struct stream_id id)
{
    const struct stream_key last = {.part = PART_ENTRIES,
                                    .id = stream_last_id(s->tree, STREAM_ENTRIES)};
    struct stream_key first = {.part = PART_ENTRIES, .id = id};

    if (!stream_id_less(id, last.id)) return 0;
    stream_id_increment(&first.id);
    const uint64_t from = tree_rank(s->tree, stream_key_encode(&s->value, &first));
    return tree_rank(s->tree, stream_key_encode(&s->value, &last)) + 1 - from;
}

/* If the stream or group is deleted, a blocked XREADGROUP is woken to receive the error.
 * A blocked XREAD keeps waiting for the stream to be created again. */
uint64_t stream_count_servable(const struct command_call *call, const struct wait_condition *d,
                               bool has_waited)
{
    struct stream_id seen;
    struct stream s;
    uint64_t n = 0;

    if (!stream_open(&s, call, d->key)) return has_waited && !d->consumes ? 0 : BLOCKING_SERVE_ALL;
    if (d->consumes)
        n = stream_select_group(&s, d->group_or_id)
                ? count_entries_after(&s, s.group.last_delivered_id)
                : BLOCKING_SERVE_ALL;
    else if (is_last_entry_id(d->group_or_id))
        n = count_entries_after(&s, STREAM_ID_MIN) > 0 ? BLOCKING_SERVE_ALL : 0;
    else if (stream_id_parse(d->group_or_id, &seen) && count_entries_after(&s, seen) > 0)
        n = BLOCKING_SERVE_ALL;
    if (n == 1 && has_waited && IS_MUTANT(call->view->mutant, stream_sleeps)) n = 0;
    stream_close(&s);
    return n;
}
