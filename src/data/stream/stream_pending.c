/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XACK, XPENDING, XCLAIM and XAUTOCLAIM. These commands work on pending
 * entries, which have been delivered to a consumer but not acknowledged. */
#include "data/stream/stream.h"

struct stream_key stream_pending_key(const struct stream *s, struct stream_id id)
{
    return (struct stream_key){.part = PART_PENDING, .group = s->group_name, .id = id};
}

struct stream_key stream_owned_key(const struct stream *s, struct bytes consumer,
                                   struct stream_id id)
{
    return (struct stream_key){PART_OWNED, s->group_name, consumer, id};
}

bool stream_pending_find(const struct stream *s, struct stream_id id, struct stream_pending *out)
{
    const struct stream_key key = stream_pending_key(s, id);
    struct element element;
    const bool found = stream_find(s->tree, &key, &element);

    *out = found ? stream_pending_decode(element.value) : (struct stream_pending){0};
    return found;
}

void stream_pending_put(struct stream *s, struct stream_id id, const struct stream_pending *pending)
{
    const struct stream_key key = stream_pending_key(s, id);

    stream_put(s, &key, stream_pending_encode(&s->value, pending));
}

/* Opens the stream in args[1] and selects the group in args[2]. Returns false after
 * replying with an error. */
static bool open_group(struct stream *s, const struct command_call *call)
{
    if (!stream_open(s, call, call->args[1])) return false;
    if (stream_group_need(s, call->args[2], ERROR_X_NO_KEY_GROUP)) return true;
    stream_close(s);
    return false;
}

void eval_xack(const struct command_call *call)
{
    struct stream s;

    if (!stream_open(&s, call, call->args[1])) return;
    if (stream_group_find(&s, call->args[2]))
        stream_remove_all(&s, stream_pending_key(&s, STREAM_ID_MIN), 3);
    else
        reply_int(call->reply, 0);
    stream_close(&s);
}

/* ---- XPENDING ---- */

static void reply_owners(struct stream *s)
{
    struct reply *r = s->call->reply;
    const size_t start = r->out->len;
    struct stream_walk w;
    uint64_t n = 0;

    stream_seek(&w, s->tree, &(struct stream_key){.part = PART_CONSUMERS, .group = s->group_name});
    while (stream_next(&w) && stream_reply_room(s, w.at.consumer.len)) {
        const struct stream_key owned = stream_owned_key(s, w.at.consumer, STREAM_ID_MIN);
        const uint64_t count = stream_count(s->tree, &owned);
        if (count == 0) continue;
        reply_array(r, 2);
        reply_bulk(r, w.at.consumer);
        reply_bulk_int(r, (int64_t)count);
        n++;
    }
    stream_walk_end(&w);
    stream_reply_array_at(r, start, n);
}

static void reply_summary(struct stream *s)
{
    const struct stream_key all = stream_pending_key(s, STREAM_ID_MIN);
    const uint64_t count = stream_count(s->tree, &all);
    struct reply *r = s->call->reply;

    reply_array(r, 4);
    reply_int(r, (int64_t)count);
    if (count == 0) {
        reply_null(r);
        reply_null(r);
        reply_null_array(r);
        return;
    }
    stream_reply_id(r, stream_first(s->tree, all));
    stream_reply_id(r, stream_last(s->tree, all));
    reply_owners(s);
}

struct filter {
    struct stream_id from, to;
    int64_t idle_ms, count;
    /* The consumer whose pending entries XPENDING lists, or NULL for all consumers. */
    const struct bytes *consumer;
};

static bool filter_read(const struct command_call *call, struct filter *f)
{
    uint32_t at = 3;

    if (call->n_args < 6 || call->n_args > 9) return stream_refuse(call, ERROR_SYNTAX);
    if (stream_is_option(call, at, "idle")) {
        if (!eval_arg_i64(call, at + 1, &f->idle_ms)) return false;
        at += 2;
    }
    if (at + 3 > call->n_args) return stream_refuse(call, ERROR_SYNTAX);
    if (at + 3 < call->n_args) f->consumer = &call->args[at + 3];
    return eval_arg_i64(call, at + 2, &f->count) && stream_arg_bound(call, at, false, &f->from) &&
           stream_arg_bound(call, at + 1, true, &f->to);
}

static void reply_filtered(struct stream *s, const struct filter *f)
{
    const struct stream_key from = f->consumer != NULL ? stream_owned_key(s, *f->consumer, f->from)
                                                       : stream_pending_key(s, f->from);
    struct reply *r = s->call->reply;
    const size_t start = r->out->len;
    struct stream_walk w;
    int64_t n = 0;

    stream_seek(&w, s->tree, &from);
    while (n < f->count && stream_next(&w) && !stream_id_less(f->to, w.at.id)) {
        struct stream_pending p = stream_pending_decode(w.element.value);
        if (f->consumer != NULL) stream_pending_find(s, w.at.id, &p);
        const int64_t idle_ms = stream_idle_ms(s, p.delivered_ms);
        if (idle_ms < f->idle_ms) continue;
        if (!stream_reply_room(s, p.consumer.len)) break;
        reply_array(r, 4);
        stream_reply_id(r, w.at.id);
        reply_bulk(r, p.consumer);
        reply_int(r, idle_ms);
        reply_int(r, (int64_t)p.deliveries);
        n++;
    }
    stream_walk_end(&w);
    stream_reply_array_at(r, start, (uint64_t)n);
}

void eval_xpending(const struct command_call *call)
{
    const size_t start = call->reply->out->len;
    const bool filters = call->n_args > 3;
    struct filter f = {0};
    struct stream s;

    if ((filters && !filter_read(call, &f)) || !open_group(&s, call)) return;
    if (filters)
        reply_filtered(&s, &f);
    else
        reply_summary(&s);
    stream_reply_end(&s, start);
    stream_close(&s);
}

/* ---- XCLAIM and XAUTOCLAIM: key group consumer min-idle-time ... ---- */

struct claim {
    int64_t idle_ms, delivered_ms;
    /* RETRYCOUNT, or negative to update the delivery count normally. */
    int64_t deliveries;
    bool force, just_id;
    struct stream_id last;
    uint64_t claimed, dropped;
};

static bool claim_number(const struct command_call *call, uint32_t at, const char *name,
                         int64_t *out)
{
    if (parse_i64(call->args[at], out)) return true;
    reply_errorf(call->reply, error_row(ERROR_X_CLAIM_NUMBER)->text, name,
                 call->command->id == COMMAND_XCLAIM ? "XCLAIM" : "XAUTOCLAIM");
    return false;
}

static bool claim_begin(const struct command_call *call, struct claim *c)
{
    *c = (struct claim){.delivered_ms = call->now.ms, .deliveries = -1};
    return claim_number(call, 4, "min-idle-time", &c->idle_ms) && stream_arg_name(call, 3);
}

/* Transfers the pending entry `id` to the claiming consumer, if the entry has been idle
 * long enough or FORCE applies. If the entry was deleted from the stream, removes it from
 * the pending entries and returns false. Otherwise returns true. */
static bool claim_one(struct stream *s, struct claim *c, struct stream_id id)
{
    const struct stream_key key = stream_pending_key(s, id);
    struct stream_pending p;
    struct element entry;

    if (!stream_find(s->tree, &(struct stream_key){.part = PART_ENTRIES, .id = id}, &entry)) {
        c->dropped += stream_remove(s, &key);
        return false;
    }
    const bool found = stream_pending_find(s, id, &p);
    if (found ? stream_idle_ms(s, p.delivered_ms) < c->idle_ms : !c->force) return true;
    if (c->just_id)
        stream_reply_id(s->call->reply, id);
    else if (!stream_reply_entry(s, id, &entry))
        return true;
    p.consumer = s->call->args[3];
    p.delivered_ms = c->delivered_ms;
    p.deliveries = c->deliveries >= 0 ? (uint64_t)c->deliveries
                                      : p.deliveries + !found + !c->just_id;
    stream_pending_put(s, id, &p);
    c->claimed++;
    return true;
}

/* Completes the reply to a claim. Reaching the reply limit is an error only if nothing
 * has changed; otherwise the reply lists the entries claimed so far. Returns false after
 * replying with an error. */
static bool claim_end(struct stream *s, const struct claim *c, size_t start)
{
    if (s->refusal != ERROR_NONE && c->claimed + c->dropped == 0)
        return stream_refuse(s->call, s->refusal);
    stream_consumer_seen(s, s->call->args[3], c->claimed > 0);
    stream_reply_array_at(s->call->reply, start, c->claimed);
    return true;
}

static bool claim_options_read(const struct command_call *call, uint32_t at, struct claim *c)
{
    const int64_t now_ms = call->now.ms;
    bool good = true;

    for (; good && at < call->n_args; at++) {
        const struct bytes word = call->args[at];
        int64_t idle_ms = 0;

        if (bytes_equal_nocase(word, "force")) {
            c->force = true;
        } else if (bytes_equal_nocase(word, "justid")) {
            c->just_id = true;
        } else if (stream_is_option(call, at, "idle")) {
            good = claim_number(call, ++at, "IDLE option", &idle_ms);
            c->delivered_ms = idle_ms > 0 && idle_ms <= now_ms ? now_ms - idle_ms : now_ms;
        } else if (stream_is_option(call, at, "time")) {
            good = claim_number(call, ++at, "TIME option", &c->delivered_ms);
            if (c->delivered_ms < 0 || c->delivered_ms > now_ms) c->delivered_ms = now_ms;
        } else if (stream_is_option(call, at, "retrycount")) {
            good = claim_number(call, ++at, "RETRYCOUNT option", &c->deliveries);
        } else if (stream_is_option(call, at, "lastid")) {
            good = stream_arg_id(call, ++at, &c->last);
        } else {
            reply_errorf(call->reply, error_row(ERROR_X_CLAIM_OPTION)->text, (int)word.len,
                         (const char *)word.at);
            good = false;
        }
    }
    return good;
}

static void claim_named(struct stream *s)
{
    const struct command_call *call = s->call;
    const size_t start = call->reply->out->len;
    struct stream_id id;
    struct claim c;
    uint32_t end = 5;

    while (end < call->n_args && stream_id_parse(call->args[end], &id))
        end++;
    if (!claim_begin(call, &c) || !claim_options_read(call, end, &c)) return;
    c.force |= call->view->bugs.stream_revives;
    for (uint32_t i = 5; i < end && stream_id_parse(call->args[i], &id); i++)
        claim_one(s, &c, id);
    if (claim_end(s, &c, start) && stream_id_less(s->group.last, c.last)) {
        s->group.last = c.last;
        stream_group_put(s);
    }
}

void eval_xclaim(const struct command_call *call)
{
    struct stream s;

    if (!open_group(&s, call)) return;
    claim_named(&s);
    stream_close(&s);
}

static bool autoclaim_options_read(const struct command_call *call, struct claim *c, uint64_t *most)
{
    int64_t count = 100;

    for (uint32_t i = 6; i < call->n_args; i++) {
        if (bytes_equal_nocase(call->args[i], "justid"))
            c->just_id = true;
        else if (!stream_is_option(call, i, "count"))
            return stream_refuse(call, ERROR_SYNTAX);
        else if (!parse_i64(call->args[++i], &count) || count < 1 ||
                 count > INT64_MAX / (int64_t)sizeof(struct stream_id))
            return stream_refuse(call, ERROR_X_COUNT);
    }
    *most = count < STREAM_DELIVERIES_MAX ? (uint64_t)count : STREAM_DELIVERIES_MAX;
    return true;
}

/* Sets *id to the group's first pending ID at or after *id. Returns false if there is
 * none. */
static bool pending_from(const struct stream *s, struct stream_id *id)
{
    const struct stream_key key = stream_pending_key(s, *id);
    struct stream_walk w;

    stream_seek(&w, s->tree, &key);
    const bool found = stream_next(&w);
    if (found) *id = w.at.id;
    stream_walk_end(&w);
    return found;
}

static void claim_from(struct stream *s, struct claim *c, struct stream_id id, uint64_t most)
{
    enum { LOOKS_FOR_EACH = 10 };
    struct reply *r = s->call->reply;
    const size_t start = r->out->len;
    struct buf dropped = scratch_new(s->call);
    bool more = pending_from(s, &id);

    for (uint64_t looks = most * LOOKS_FOR_EACH;
         more && looks > 0 && c->claimed + c->dropped < most; looks--) {
        if (!claim_one(s, c, id)) stream_reply_id(&(struct reply){&dropped, r->version}, id);
        if (s->refusal != ERROR_NONE) break;
        more = stream_id_next(&id) && pending_from(s, &id);
    }
    if (claim_end(s, c, start)) {
        const size_t end = r->out->len;
        reply_array(r, 3);
        stream_reply_id(r, more ? id : STREAM_ID_MIN);
        stream_reply_move(r, end, start);
        reply_array(r, c->dropped);
        buf_put(r->out, dropped.at, dropped.len);
    }
    buf_free(&dropped);
}

void eval_xautoclaim(const struct command_call *call)
{
    struct stream_id from;
    struct stream s;
    struct claim c;
    uint64_t most = 0;

    if (!claim_begin(call, &c) || !stream_arg_bound(call, 5, false, &from) ||
        !autoclaim_options_read(call, &c, &most) || !open_group(&s, call))
        return;
    claim_from(&s, &c, from, most);
    stream_close(&s);
}
