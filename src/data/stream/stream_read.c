/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XREAD and XREADGROUP. A reply that reaches the size limit ends early, as if
 * COUNT were smaller. An error would be wrong there, because entries that are already
 * marked as delivered must reach their consumer. */
#include "data/stream/stream.h"

struct read {
    const struct command_call *call;
    bool of_group, no_ack, blocks;
    int64_t timeout_ms; /* The BLOCK timeout; 0 means no timeout. */
    uint64_t most;      /* Maximum number of entries per stream. */
    uint32_t group_at;  /* Argument index of the group name. The consumer is next. */
    /* Index of the first key argument, and the number of keys. One ID per key follows the
     * keys. */
    uint32_t keys_at, n_keys;
    enum error_code refusal;
};

/* ---- Arguments ---- */

uint32_t eval_next_stream(uint32_t after, const struct bytes *args, uint32_t n_args)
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

static bool timeout_read(struct read *r, uint32_t at)
{
    const struct command_call *call = r->call;
    int64_t until_ms;

    r->blocks = true;
    if (!parse_i64(call->args[at], &r->timeout_ms)) return stream_refuse(call, ERROR_X_BLOCK);
    if (r->timeout_ms < 0) return stream_refuse(call, ERROR_TIMEOUT_BELOW);
    return !__builtin_add_overflow(r->timeout_ms, call->now.ms, &until_ms) ||
           stream_refuse(call, ERROR_TIMEOUT_RANGE);
}

/* Locates the keys and IDs after the word STREAMS, which is argument `at`. Returns false
 * after replying with an error. */
static bool keys_read(struct read *r, uint32_t at)
{
    const struct command_call *call = r->call;

    r->keys_at = at + 1;
    r->n_keys = (call->n_args - r->keys_at) / 2;
    if ((call->n_args - r->keys_at) % 2 != 0) {
        reply_errorf(call->reply, error_row(ERROR_X_UNBALANCED)->text, call->command->name,
                     r->of_group ? ">" : "$");
        return false;
    }
    if (eval_next_stream(0, call->args, call->n_args) != r->keys_at)
        return stream_refuse(call, ERROR_SYNTAX);
    if (!r->of_group) return true;
    if (r->group_at == 0) return stream_refuse(call, ERROR_X_GROUP_MISSING);
    return stream_arg_name(call, r->group_at + 1);
}

static bool options_read(struct read *r)
{
    const struct command_call *call = r->call;
    int64_t count = 0;
    uint32_t i = 1;

    for (; !stream_is_option(call, i, "streams"); i++) {
        if (stream_is_option(call, i, "block")) {
            if (!timeout_read(r, ++i)) return false;
        } else if (stream_is_option(call, i, "count")) {
            if (!eval_arg_i64(call, ++i, &count)) return false;
        } else if (i + 2 < call->n_args && stream_is_option(call, i, "group")) {
            if (!r->of_group) return stream_refuse(call, ERROR_X_GROUP_OPTION);
            r->group_at = i + 1;
            i += 2;
        } else if (i < call->n_args && bytes_equal_nocase(call->args[i], "noack")) {
            if (!r->of_group) return stream_refuse(call, ERROR_X_NOACK_OPTION);
            r->no_ack = true;
        } else {
            return stream_refuse(call, ERROR_SYNTAX);
        }
    }
    r->most = count > 0 ? (uint64_t)count : UINT64_MAX;
    if (r->of_group && r->most > STREAM_DELIVERIES_MAX) r->most = STREAM_DELIVERIES_MAX;
    return keys_read(r, i);
}

static bool is_last_entry(struct bytes id)
{
    return bytes_equal(id, BYTES_OF("+"));
}

/* Returns the ID just before the last entry, or 0-0 if the stream is empty. */
static struct stream_id before_last_entry(const struct stream *s)
{
    struct stream_id id = stream_last(s->tree, STREAM_ENTRIES);

    stream_id_previous(&id);
    return id;
}

/* Parses the ID after which a stream is read. As in Redis, ">" is represented by the
 * maximum ID. Returns false after replying with an error. */
static bool position_read(const struct read *r, struct stream *s, uint32_t at,
                          struct stream_id *after)
{
    const struct command_call *call = r->call;

    if (r->of_group && !stream_group_need(s, call->args[r->group_at], ERROR_X_NO_GROUP_READ))
        return false;
    if (bytes_equal(call->args[at], BYTES_OF("$"))) {
        *after = s->head.last;
        return !r->of_group || stream_refuse(call, ERROR_X_ID_LAST);
    }
    if (is_last_entry(call->args[at])) {
        *after = before_last_entry(s);
        return !r->of_group || stream_refuse(call, ERROR_X_ID_PLUS);
    }
    if (bytes_equal(call->args[at], BYTES_OF(">"))) {
        *after = STREAM_ID_MAX;
        return r->of_group || stream_refuse(call, ERROR_X_ID_NEW);
    }
    return stream_arg_id(call, at, after);
}

static bool open_nth(const struct read *r, uint32_t nth, struct stream *s, struct stream_id *after)
{
    if (!stream_open(s, r->call, r->call->args[r->keys_at + nth])) return false;
    if (position_read(r, s, r->keys_at + r->n_keys + nth, after)) return true;
    stream_close(s);
    return false;
}

/* ---- Delivering entries to a consumer group ---- */

static void advance(struct stream *s, struct stream_id first, struct stream_id id)
{
    struct stream_group *g = &s->group;

    if (g->read != STREAM_UNKNOWN && !stream_id_less(g->last, first) &&
        !stream_has_gap(&s->head, first, g->last))
        g->read = (int64_t)((uint64_t)g->read + 1);
    else if (s->head.added > 0)
        g->read = stream_added_upto(&s->head, first, id);
    g->last = id;
}

/* Advances `key` to the next stream element of the same kind, such as the next entry or
 * the same consumer's next pending entry. Returns false if there is none. */
static bool step(const struct stream *s, struct stream_key *key, struct element *out)
{
    struct stream_walk w;

    stream_seek_behind(&w, s->tree, key);
    const bool found = stream_next(&w);
    if (found) {
        key->id = w.at.id;
        *out = w.element;
    }
    stream_walk_end(&w);
    return found;
}

static uint64_t deliver_new(const struct read *r, struct stream *s, struct bytes consumer)
{
    const struct stream_pending pending = {r->call->now.ms, 1, consumer};
    const struct stream_id first = stream_first(s->tree, STREAM_ENTRIES);
    struct stream_key key = {.part = PART_ENTRIES, .id = s->group.last};
    struct element entry;
    uint64_t n = 0;

    for (; n < r->most && step(s, &key, &entry) && stream_reply_entry(s, key.id, &entry); n++) {
        advance(s, first, key.id);
        if (!r->no_ack) stream_pending_put(s, key.id, &pending);
    }
    if (n > 0) stream_group_put(s);
    return n;
}

static uint64_t deliver_again(const struct read *r, struct stream *s, struct stream_key owned)
{
    struct reply *reply = r->call->reply;
    struct stream_pending pending;
    struct element entry;
    uint64_t n = 0;

    for (; n < r->most && step(s, &owned, &entry) && stream_reply_room(s, 0); n++) {
        const struct stream_key key = {.part = PART_ENTRIES, .id = owned.id};
        if (!stream_find(s->tree, &key, &entry)) {
            reply_array(reply, 2);
            stream_reply_id(reply, key.id);
            reply_null_array(reply);
            continue;
        }
        if (!stream_reply_entry(s, key.id, &entry)) break;
        stream_pending_find(s, key.id, &pending);
        pending.delivered_ms = r->call->now.ms;
        pending.deliveries++;
        stream_pending_put(s, key.id, &pending);
    }
    return n;
}

/* ---- The reply ---- */

/* Writes one stream's entries and sets *n to their number. Returns whether the stream
 * appears in the reply. A request for a consumer's pending entries always appears, even
 * if there are none. */
static bool reply_entries(const struct read *r, struct stream *s, struct stream_id after,
                          uint64_t *n)
{
    if (!r->of_group) {
        struct stream_range range = {.from = after, .to = STREAM_ID_MAX, .most = r->most};
        *n = stream_id_next(&range.from) ? stream_reply_range(s, &range) : 0;
        return *n > 0;
    }
    const struct bytes consumer = r->call->args[r->group_at + 1];
    const bool history = !stream_id_equal(after, STREAM_ID_MAX);
    *n = history ? deliver_again(r, s, stream_owned_key(s, consumer, after))
                 : deliver_new(r, s, consumer);
    if (*n == 0 && s->refusal != ERROR_NONE) return false;
    stream_consumer_seen(s, consumer, *n > 0 && !history && !r->no_ack);
    return *n > 0 || history;
}

static bool reply_stream(struct read *r, uint32_t nth)
{
    struct reply *reply = r->call->reply;
    const size_t start = reply->out->len;
    struct stream_id after;
    struct stream s;
    uint64_t n;

    check(open_nth(r, nth, &s, &after));
    const bool found = reply_entries(r, &s, after, &n);
    if (found) {
        const size_t end = reply->out->len;
        if (reply->version == 2) reply_array(reply, 2);
        reply_bulk(reply, s.e.key);
        reply_array(reply, n);
        stream_reply_move(reply, end, start);
    }
    r->refusal = s.refusal;
    stream_close(&s);
    return found;
}

void eval_xread(const struct command_call *call)
{
    struct read r = {.call = call, .of_group = call->command->id == COMMAND_XREADGROUP};
    const size_t start = call->reply->out->len;
    uint64_t found = 0;

    if (!options_read(&r)) return;
    /* Validate all streams first, so that the command cannot fail after it has marked
     * entries as delivered. */
    for (uint32_t i = 0; i < r.n_keys; i++) {
        struct stream_id after;
        struct stream s;
        if (!open_nth(&r, i, &s, &after)) return;
        stream_close(&s);
    }
    for (uint32_t i = 0; i < r.n_keys && r.refusal == ERROR_NONE; i++)
        found += reply_stream(&r, i);

    if (found > 0) {
        const size_t end = call->reply->out->len;
        (call->reply->version == 2 ? reply_array : reply_map)(call->reply, found);
        stream_reply_move(call->reply, end, start);
    } else if (r.refusal != ERROR_NONE) {
        eval_refuse(call, r.refusal);
    } else {
        reply_null_array(call->reply);
    }
}

/* ---- BLOCK ---- */

bool stream_blocks(const struct command_call *call, struct blocking *b)
{
    struct read r = {.call = call, .of_group = call->command->id == COMMAND_XREADGROUP};
    struct stream_id id;

    if (!options_read(&r) || !r.blocks) return false;
    for (uint32_t at = r.keys_at + r.n_keys; at < call->n_args; at++) {
        if (bytes_equal_nocase(call->args[at], r.of_group ? ">" : "$")) continue;
        if (!r.of_group && is_last_entry(call->args[at])) continue;
        /* A request for a consumer's pending entries never blocks, even if there are
         * none. */
        if (r.of_group || !stream_id_parse(call->args[at], &id)) return false;
    }
    b->type = ITEM_STREAM;
    b->first = r.keys_at;
    b->n_keys = r.n_keys;
    b->ms = (uint64_t)r.timeout_ms;
    if (r.of_group) b->group = call->args[r.group_at];
    return true;
}

static uint64_t count_behind(struct stream *s, struct stream_id id)
{
    const struct stream_key last = {.part = PART_ENTRIES,
                                    .id = stream_last(s->tree, STREAM_ENTRIES)};
    struct stream_key first = {.part = PART_ENTRIES, .id = id};

    if (!stream_id_less(id, last.id)) return 0;
    stream_id_next(&first.id);
    const uint64_t from = tree_rank(s->tree, stream_key_encode(&s->value, &first));
    return tree_rank(s->tree, stream_key_encode(&s->value, &last)) + 1 - from;
}

/* If the stream or group is deleted, a blocked XREADGROUP is woken to receive the error.
 * A blocked XREAD keeps waiting for the stream to be created again. */
uint64_t stream_supply(const struct command_call *call, const struct demand *d, bool waited)
{
    struct stream_id seen;
    struct stream s;
    uint64_t n = 0;

    if (!stream_open(&s, call, d->key)) return waited && !d->takes ? 0 : SUPPLY_ALL;
    if (d->takes)
        n = stream_group_find(&s, d->detail) ? count_behind(&s, s.group.last) : SUPPLY_ALL;
    else if (is_last_entry(d->detail))
        n = count_behind(&s, STREAM_ID_MIN) > 0 ? SUPPLY_ALL : 0;
    else if (stream_id_parse(d->detail, &seen) && count_behind(&s, seen) > 0)
        n = SUPPLY_ALL;
    if (n == 1 && waited && call->view->bugs.stream_sleeps) n = 0;
    stream_close(&s);
    return n;
}
