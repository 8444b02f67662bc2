/* SPDX-License-Identifier: Apache-2.0 */
/* WAIT: how many followers hold what this connection has written.
 *
 * The groups that it has written to are asked one after the other; each in pieces of time, so that
 * nothing waits long for a client that has gone. */
#include "base/text.h"
#include "client/client.h"

enum {
    PIECE_MS = 2000,
    GRACE_MS = 250, /* for the leader's answer, past the client's time */
};

struct wait {
    struct task task;
    uint32_t at; /* in the asker's positions */
    int64_t wanted, copies;
    struct instant until; /* 0: for ever */
};

static struct wait *wait_of(struct task *t)
{
    return (struct wait *)(void *)t;
}

static bool is_late(const struct server *s, const struct wait *w)
{
    return w->until.ns != 0 && s->now.ns >= w->until.ns;
}

static int64_t piece_ms(const struct server *s, const struct wait *w)
{
    if (w->until.ns == 0) return PIECE_MS;
    if (w->until.ns <= s->now.ns) return 1;
    const uint64_t left_ms = (w->until.ns - s->now.ns + MS_NS - 1) / MS_NS;
    return left_ms < PIECE_MS ? (int64_t)left_ms : PIECE_MS;
}

static void count(struct server *s, struct wait *w, const struct asker_seen *at)
{
    char wanted[I64_TEXT_MAX], piece[I64_TEXT_MAX];
    const int64_t ms = piece_ms(s, w);
    const uint64_t end_ns = w->until.ns + GRACE_MS * MS_NS;
    const struct bytes args[3] = {
        BYTES_OF("WAIT"),
        {(const uint8_t *)wanted, format_i64(wanted, w->wanted)},
        {(const uint8_t *)piece, format_i64(piece, ms)},
    };
    const struct forward f = {
        .kind = FORWARD_WAIT, .resp = 2, .n_watches = 1, .n_commands = 1};
    const struct forward_watch of = {.change = at->wrote.index};
    struct request *r = request_new(s, FORWARD_WAIT, at->group, 2);
    forward_encode(&r->body, &f);
    forward_put_watch(&r->body, &of);
    forward_put_command(&r->body, args, 3);
    r->position = at->wrote;
    r->reads_only = true;
    r->patient = true;
    r->read = READ_LINEARIZABLE;
    r->deadline.ns += (uint64_t)ms * MS_NS;
    if (w->until.ns != 0 && end_ns < r->deadline.ns) r->deadline.ns = end_ns;
    task_call(s, &w->task, r);
}

/* ---- what came back ---- */

/* Nothing is known to be held of one group, and so not of all. */
static void none(struct wait *w)
{
    w->copies = 0;
    w->at = w->task.answer->asker->n_positions;
}

/* True: it is answered. */
static bool counted(struct server *s, struct wait *w)
{
    const struct task_result *last = &w->task.last;
    int64_t copies;

    if (is_late(s, w) &&
        (last->outcome == OUTCOME_NOLEADER || last->outcome == OUTCOME_NOQUORUM)) {
        none(w);
        return false;
    }
    if (last->outcome != OUTCOME_NONE || !reply_read_int(last->bytes, &copies))
        return task_pass(&w->task);
    if (copies >= w->wanted || is_late(s, w)) {
        if (copies < w->copies) w->copies = copies;
        w->at++;
    }
    return false;
}

static bool wait_step(struct server *s, struct task *t)
{
    struct wait *w = wait_of(t);
    const struct asker *c = t->answer->asker;

    if (t->n_calls > 0 && counted(s, w)) return true;
    if (c->uncertain_at != 0) none(w);
    while (w->at < c->n_positions && c->positions[w->at].wrote.index.v == 0)
        w->at++;
    if (w->at == c->n_positions) {
        struct reply reply = {&t->answer->bytes, t->resp};
        reply_int(&reply, w->copies);
        return true;
    }
    const struct asker_seen at = c->positions[w->at];
    count(s, w, &at);
    return false;
}

/* ---- the command ---- */

/* With nothing written every copy that can be reached holds all of it. */
static int64_t copies_there_are(const struct server *s)
{
    const struct meta_keyspace *k = meta_keyspace_named(&s->meta, BYTES_OF("default"));
    const struct meta_shard *shard = k == NULL ? NULL : meta_shard_of(&s->meta, k->id, 0);
    struct server_id up[2 * META_REPLICAS_MAX];
    const uint32_t n = shard == NULL ? 0 : admin_members_up(s, shard, up);
    return n == 0 ? 0 : n - 1; /* one of them leads */
}

static bool has_written(const struct asker *c)
{
    for (uint32_t i = 0; i < c->n_positions; i++)
        if (c->positions[i].wrote.index.v != 0) return true;
    return false;
}

void wait_begin(struct server *s, struct asker *c, const struct bytes *args)
{
    static const struct task_kind wait = {.size = sizeof(struct wait), .step = wait_step};
    int64_t wanted, ms;

    if (!parse_i64(args[1], &wanted) || !parse_i64(args[2], &ms) ||
        ms > INT64_MAX / 1000000) {
        asker_outcome(s, c, OUTCOME_NOT_INT);
        return;
    }
    if (ms < 0) {
        asker_error(s, c, "ERR timeout is negative");
        return;
    }
    struct wait *w = task_new(s, c, &wait);
    w->wanted = wanted > 0 ? wanted : 0;
    w->copies = has_written(c) ? INT64_MAX : copies_there_are(s);
    w->until.ns = ms == 0 ? 0 : s->now.ns + (uint64_t)ms * MS_NS;
    task_start(s, &w->task);
}
