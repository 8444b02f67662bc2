/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XACK, XPENDING, XCLAIM and XAUTOCLAIM. These commands work on pending
 * entries, which have been delivered to a consumer but not acknowledged. */
#include "base/mutation.h"
#include "data/stream/stream.h"

/* Returns the key in the stream's tree of the current consumer group's pending entry
 * `id`. */
static struct stream_key stream_pending_key(const struct stream *s, struct stream_id id)
{
    return (struct stream_key){.part = PART_PENDING, .group = s->group_name, .id = id};
}

struct stream_key stream_consumer_pending_key(const struct stream *s, struct bytes consumer,
                                              struct stream_id id)
{
    return (struct stream_key){PART_OWNED, s->group_name, consumer, id};
}

bool stream_find_pending(const struct stream *s, struct stream_id id, struct stream_pending *out)
{
    const struct stream_key key = stream_pending_key(s, id);
    struct tree_element element;
    const bool found = stream_find_element(s->tree, &key, &element);

    *out = found ? stream_pending_decode(element.value) : (struct stream_pending){0};
    return found;
}

void stream_put_pending(struct stream *s, struct stream_id id, const struct stream_pending *pending)
{
    const struct stream_key key = stream_pending_key(s, id);

    stream_put_element(s, &key, stream_pending_encode(&s->value, pending));
}

/* Opens the stream in args[1] and selects the group in args[2]. Returns false after
 * replying with an error. */
static bool open_stream_and_group(struct stream *s, const struct command_call *call)
{
    if (!stream_open(s, call, call->args[1])) return false;
    if (stream_require_group(s, call->args[2], ERROR_X_NO_KEY_GROUP)) return true;
    stream_close(s);
    return false;
}

void eval_xack(const struct command_call *call)
{
    struct stream s;

    if (!stream_open(&s, call, call->args[1])) return;
    if (stream_select_group(&s, call->args[2]))
        stream_remove_id_args(&s, stream_pending_key(&s, STREAM_ID_MIN), 3);
    else
        reply_int(call->reply, 0);
    stream_close(&s);
}

/* ---- XPENDING ---- */

static void reply_pending_per_consumer(struct stream *s)
{
    struct reply *r = s->call->reply;
    const size_t start = r->out->len;
    struct stream_walk w;
    uint64_t n = 0;

    stream_seek(&w, s->tree, &(struct stream_key){.part = PART_CONSUMERS, .group = s->group_name});
    while (stream_walk_next(&w) && stream_check_reply_space(s, w.key.consumer.len)) {
        const struct stream_key owned = stream_consumer_pending_key(s, w.key.consumer,
                                                                    STREAM_ID_MIN);
        const uint64_t count = stream_count_in_scope(s->tree, &owned);
        if (count == 0) continue;
        reply_array(r, 2);
        reply_bulk(r, w.key.consumer);
        reply_bulk_int(r, (int64_t)count);
        n++;
    }
    stream_walk_end(&w);
    stream_reply_insert_array(r, start, n);
}

static void reply_pending_summary(struct stream *s)
{
    const struct stream_key all = stream_pending_key(s, STREAM_ID_MIN);
    const uint64_t count = stream_count_in_scope(s->tree, &all);
    struct reply *r = s->call->reply;

    reply_array(r, 4);
    reply_int(r, (int64_t)count);
    if (count == 0) {
        reply_null(r);
        reply_null(r);
        reply_null_array(r);
        return;
    }
    stream_reply_id(r, stream_first_id(s->tree, all));
    stream_reply_id(r, stream_last_id(s->tree, all));
    reply_pending_per_consumer(s);
}

struct xpending_filter {
    struct stream_id from, to;
    int64_t min_idle_ms, count;
    /* The consumer whose pending entries XPENDING lists, or NULL for all consumers. */
    const struct bytes *consumer;
};

static bool parse_xpending_filter(const struct command_call *call, struct xpending_filter *f)
{
    uint32_t at = 3;

    if (call->n_args < 6 || call->n_args > 9) return eval_fail(call, ERROR_SYNTAX);
    if (stream_is_option(call, at, "idle")) {
        if (!eval_parse_int_arg(call, at + 1, &f->min_idle_ms)) return false;
        at += 2;
    }
    if (at + 3 > call->n_args) return eval_fail(call, ERROR_SYNTAX);
    if (at + 3 < call->n_args) f->consumer = &call->args[at + 3];
    return eval_parse_int_arg(call, at + 2, &f->count) &&
           stream_parse_range_arg(call, at, false, &f->from) &&
           stream_parse_range_arg(call, at + 1, true, &f->to);
}

static void reply_pending_entries(struct stream *s, const struct xpending_filter *f)
{
    const struct stream_key from = f->consumer != NULL
                                       ? stream_consumer_pending_key(s, *f->consumer, f->from)
                                       : stream_pending_key(s, f->from);
    struct reply *r = s->call->reply;
    const size_t start = r->out->len;
    struct stream_walk w;
    int64_t n = 0;

    stream_seek(&w, s->tree, &from);
    while (n < f->count && stream_walk_next(&w) && !stream_id_less(f->to, w.key.id)) {
        struct stream_pending p = stream_pending_decode(w.element.value);
        if (f->consumer != NULL) stream_find_pending(s, w.key.id, &p);
        const int64_t idle_ms = stream_idle_ms(s, p.delivered_ms);
        if (idle_ms < f->min_idle_ms) continue;
        if (!stream_check_reply_space(s, p.consumer.len)) break;
        reply_array(r, 4);
        stream_reply_id(r, w.key.id);
        reply_bulk(r, p.consumer);
        reply_int(r, idle_ms);
        reply_int(r, (int64_t)p.delivery_count);
        n++;
    }
    stream_walk_end(&w);
    stream_reply_insert_array(r, start, (uint64_t)n);
}

void eval_xpending(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    const bool filters = call->n_args > 3;
    struct xpending_filter f = {0};
    struct stream s;

    if ((filters && !parse_xpending_filter(call, &f)) || !open_stream_and_group(&s, call)) return;
    if (filters)
        reply_pending_entries(&s, &f);
    else
        reply_pending_summary(&s);
    stream_reply_finish(&s, start);
    stream_close(&s);
}

/* ---- XCLAIM and XAUTOCLAIM: key group consumer min-idle-time ... ---- */

struct xclaim_state {
    int64_t min_idle_ms, delivered_ms;
    /* RETRYCOUNT, or negative to update the delivery count normally. */
    int64_t deliveries;
    bool force, just_id;
    struct stream_id last_id;
    uint64_t n_claimed, n_dropped;
};

static bool parse_claim_number(const struct command_call *call, uint32_t at, const char *name,
                               int64_t *out)
{
    if (parse_i64(call->args[at], out)) return true;
    reply_errorf(call->reply, error_by_code(ERROR_X_CLAIM_NUMBER)->text, name,
                 call->command->id == COMMAND_XCLAIM ? "XCLAIM" : "XAUTOCLAIM");
    return false;
}

static bool begin_claim(const struct command_call *call, struct xclaim_state *c)
{
    *c = (struct xclaim_state){.delivered_ms = call->now.ms, .deliveries = -1};
    return parse_claim_number(call, 4, "min-idle-time", &c->min_idle_ms) &&
           stream_check_name_arg(call, 3);
}

/* Transfers the pending entry `id` to the claiming consumer, if the entry has been idle
 * long enough or FORCE applies. If the entry was deleted from the stream, removes it from
 * the pending entries and returns false. Otherwise returns true. */
static bool claim_entry(struct stream *s, struct xclaim_state *c, struct stream_id id)
{
    const struct stream_key key = stream_pending_key(s, id);
    struct stream_pending p;
    struct tree_element entry;

    if (!stream_find_element(s->tree, &(struct stream_key){.part = PART_ENTRIES, .id = id},
                             &entry)) {
        c->n_dropped += stream_remove_element(s, &key);
        return false;
    }
    const bool found = stream_find_pending(s, id, &p);
    if (found ? stream_idle_ms(s, p.delivered_ms) < c->min_idle_ms : !c->force) return true;
    if (c->just_id)
        stream_reply_id(s->call->reply, id);
    else if (!stream_reply_entry(s, id, &entry))
        return true;
    p.consumer = s->call->args[3];
    p.delivered_ms = c->delivered_ms;
    p.delivery_count = c->deliveries >= 0 ? (uint64_t)c->deliveries
                                          : p.delivery_count + !found + !c->just_id;
    stream_put_pending(s, id, &p);
    c->n_claimed++;
    return true;
}

/* Completes the reply to a claim. Reaching the reply limit is an error only if nothing
 * has changed or the request will be undone; otherwise the reply lists the entries claimed
 * so far. Returns false after replying with an error. */
static bool finish_claim(struct stream *s, const struct xclaim_state *c, size_t start)
{
    if (s->reply_error != ERROR_NONE &&
        (c->n_claimed + c->n_dropped == 0 || s->call->is_in_compound_write)) {
        stream_reply_finish(s, start);
        return false;
    }
    stream_touch_consumer(s, s->call->args[3], c->n_claimed > 0);
    stream_reply_insert_array(s->call->reply, start, c->n_claimed);
    return true;
}

static bool parse_xclaim_options(const struct command_call *call, uint32_t at,
                                 struct xclaim_state *c)
{
    const int64_t now_ms = call->now.ms;
    bool ok = true;

    for (; ok && at < call->n_args; at++) {
        const struct bytes word = call->args[at];
        int64_t idle_ms = 0;

        if (bytes_equal_nocase(word, "force")) {
            c->force = true;
        } else if (bytes_equal_nocase(word, "justid")) {
            c->just_id = true;
        } else if (stream_is_option(call, at, "idle")) {
            ok = parse_claim_number(call, ++at, "IDLE option", &idle_ms);
            c->delivered_ms = idle_ms > 0 && idle_ms <= now_ms ? now_ms - idle_ms : now_ms;
        } else if (stream_is_option(call, at, "time")) {
            ok = parse_claim_number(call, ++at, "TIME option", &c->delivered_ms);
            if (c->delivered_ms < 0 || c->delivered_ms > now_ms) c->delivered_ms = now_ms;
        } else if (stream_is_option(call, at, "retrycount")) {
            ok = parse_claim_number(call, ++at, "RETRYCOUNT option", &c->deliveries);
        } else if (stream_is_option(call, at, "lastid")) {
            ok = stream_parse_id_arg(call, ++at, &c->last_id);
        } else {
            reply_errorf(call->reply, error_by_code(ERROR_X_CLAIM_OPTION)->text, BYTES_ARGS(word));
            ok = false;
        }
    }
    return ok;
}

static void claim_listed_ids(struct stream *s)
{
    const struct command_call *call = s->call;
    const size_t start = call->reply->out->len;
    struct stream_id id;
    struct xclaim_state c;
    uint32_t end = 5;

    while (end < call->n_args && stream_id_parse(call->args[end], &id))
        end++;
    if (!begin_claim(call, &c) || !parse_xclaim_options(call, end, &c)) return;
    c.force |= IS_MUTANT(call->view->mutant, stream_revives);
    for (uint32_t i = 5; i < end && stream_id_parse(call->args[i], &id); i++)
        claim_entry(s, &c, id);
    if (finish_claim(s, &c, start) && stream_id_less(s->group.last_delivered_id, c.last_id)) {
        s->group.last_delivered_id = c.last_id;
        stream_put_group(s);
    }
}

void eval_xclaim(const struct command_call *call)
{
    struct stream s;

    if (!open_stream_and_group(&s, call)) return;
    claim_listed_ids(&s);
    stream_close(&s);
}

static bool parse_xautoclaim_options(const struct command_call *call, struct xclaim_state *c,
                                     uint64_t *max_entries)
{
    int64_t count = 100;

    for (uint32_t i = 6; i < call->n_args; i++) {
        if (bytes_equal_nocase(call->args[i], "justid"))
            c->just_id = true;
        else if (!stream_is_option(call, i, "count"))
            return eval_fail(call, ERROR_SYNTAX);
        else if (!parse_i64(call->args[++i], &count) || count < 1 ||
                 count > INT64_MAX / (int64_t)sizeof(struct stream_id))
            return eval_fail(call, ERROR_X_COUNT);
    }
    *max_entries = count < STREAM_DELIVERIES_MAX ? (uint64_t)count : STREAM_DELIVERIES_MAX;
    return true;
}

/* Sets *id to the group's first pending ID at or after *id. Returns false if there is
 * none. */
static bool find_next_pending_id(const struct stream *s, struct stream_id *id)
{
    const struct stream_key key = stream_pending_key(s, *id);
    struct stream_walk w;

    stream_seek(&w, s->tree, &key);
    const bool found = stream_walk_next(&w);
    if (found) *id = w.key.id;
    stream_walk_end(&w);
    return found;
}

static void autoclaim_entries(struct stream *s, struct xclaim_state *c, struct stream_id id,
                              uint64_t max_entries)
{
    enum { ATTEMPTS_PER_ENTRY = 10 };
    struct reply *r = s->call->reply;
    const size_t start = r->out->len;
    struct buf dropped = eval_scratch_buf(s->call);
    bool more = find_next_pending_id(s, &id);

    for (uint64_t attempts = max_entries * ATTEMPTS_PER_ENTRY;
         more && attempts > 0 && c->n_claimed + c->n_dropped < max_entries; attempts--) {
        if (!claim_entry(s, c, id)) stream_reply_id(&(struct reply){&dropped, r->version}, id);
        if (s->reply_error != ERROR_NONE) break;
        more = stream_id_increment(&id) && find_next_pending_id(s, &id);
    }
    if (finish_claim(s, c, start)) {
        const size_t end = r->out->len;
        reply_array(r, 3);
        stream_reply_id(r, more ? id : STREAM_ID_MIN);
        stream_reply_move_tail(r, end, start);
        reply_array(r, c->n_dropped);
        buf_put(r->out, dropped.at, dropped.len);
    }
    buf_free(&dropped);
}

void eval_xautoclaim(const struct command_call *call)
{
    struct stream_id from;
    struct stream s;
    struct xclaim_state c;
    uint64_t max_entries = 0;

    if (!begin_claim(call, &c) || !stream_parse_range_arg(call, 5, false, &from) ||
        !parse_xautoclaim_options(call, &c, &max_entries) || !open_stream_and_group(&s, call))
        return;
    autoclaim_entries(&s, &c, from, max_entries);
    stream_close(&s);
}
