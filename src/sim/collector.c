/* SPDX-License-Identifier: Apache-2.0 */
#include "sim/collector.h"

#include "base/text.h"
#include "sim/caller.h"
#include "sim/client.h"
#include "sim/naive.h"
#include "sim/trees.h"

enum {
    COLLECTORS = 3,
    STEPS_MAX = 16,
    NUMBER_FIRST = 10000, /* so that all in a trail have five digits */
    NUMBER_BYTES = 5,
    AUDIT_MS = 400,
    TOLD_MAX = 60,
};
#define TRAIL "own:{a}trail"
#define SCRIPT "return redis.pcall(unpack(ARGV))"
/* The key is another shard's. */
#define SCRIPT_STOPPED "redis.pcall(unpack(ARGV)) redis.call('GET', 'elsewhere')"

struct deed { /* a transaction */
    struct naive_step steps[STEPS_MAX];
    uint32_t n;
    bool writes, stopped;
};

struct collector {
    struct collectors *all;
    struct prng prng;
    struct caller caller;
    uint32_t waits;   /* for so many answers; the last one is judged */
    struct deed deed; /* no steps: it has asked something else */
    struct naive model;
    struct buf trail;  /* that the model has gone through */
    bool surveys;      /* with what it waits for */
    uint32_t surveyed; /* keys, in the calm */
};

struct collectors {
    struct world *world;
    enum naive_kind kind;
    struct collector list[COLLECTORS];
    struct buf deeds; /* those that write, by their numbers */
    struct buf text, words;
    struct hmap states; /* trees.h */
    bool ends, tidy;
};

/* ---- asking ---- */

static void put_step(struct collector *c, const struct naive_step *step,
                     const char *script)
{
    struct buf *words = &c->all->words;
    struct reply r = {&c->all->text, 2};

    words->len = 0;
    reply_array(&r, naive_words(step, words) + (script != NULL ? 4 : 0));
    if (script != NULL) {
        reply_bulk_str(&r, c->deed.writes ? "EVAL" : "EVAL_RO");
        reply_bulk_str(&r, script);
        reply_bulk_int(&r, 1);
        reply_bulk_str(&r, naive_key_name(step->key));
    }
    buf_put(r.out, words->at, words->len);
}

static void ask(struct collector *c)
{
    struct collectors *all = c->all;
    const struct deed *d = &c->deed;

    all->text.len = 0;
    buf_putf(&all->text, "MULTI\r\nGET " TRAIL "\r\n");
    for (uint32_t i = 0; i < d->n; i++) {
        const struct naive_step *step = &d->steps[i];
        const bool scripted = step->key == step->other && prng_chance(&c->prng, 200);
        put_step(c, step,
                 d->stopped && i + 1 == d->n ? SCRIPT_STOPPED
                 : scripted                  ? SCRIPT
                                             : NULL);
    }
    if (d->writes) {
        buf_putf(&all->text, "APPEND " TRAIL " %zu\r\n",
                 NUMBER_FIRST + all->deeds.len / sizeof *d);
        buf_put(&all->deeds, d, sizeof *d);
    }
    buf_put(&all->text, "EXEC\r\n", sizeof "EXEC\r\n");
    c->waits = 3 + d->n + d->writes;
    caller_ask(&c->caller, (const char *)all->text.at);
}

static void act(struct collector *c)
{
    /* Several shards are not flushed at one moment. */
    const bool may_flush = strstr(clients_policy(c->all->world), "SHARDS") == NULL;
    struct deed *d = &c->deed;

    *d = (struct deed){0};
    if (may_flush && prng_chance(&c->prng, 4)) {
        c->waits = 1;
        caller_ask(&c->caller, "KEYSPACE FLUSH own\r\n");
        return;
    }
    /* A read by itself has a follower show what it has received (READ any). */
    if (prng_chance(&c->prng, 150)) {
        c->waits = 1;
        caller_ask(&c->caller, "STRLEN " TRAIL "\r\n");
        return;
    }
    d->writes = prng_chance(&c->prng, 800);
    d->stopped = d->writes && prng_chance(&c->prng, 100);
    for (uint64_t n = prng_range(&c->prng, 1, 4); n > 0; n--)
        d->n += naive_draw(&c->prng, c->all->kind, d->writes, d->steps + d->n);
    ask(c);
}

static void survey(struct collector *c)
{
    struct deed *d = &c->deed;

    *d = (struct deed){0};
    while (naive_survey(c->all->kind, c->surveyed, d->n, &d->steps[d->n]))
        check(++d->n < STEPS_MAX);
    c->surveys = true;
    ask(c);
}

/* ---- judging ---- */

static struct bytes run(struct collector *c, const struct naive_step *step)
{
    struct reply r = {&c->all->text, 2};

    r.out->len = 0;
    naive_run(&c->model, step, &r);
    return buf_bytes(r.out);
}

static void follow(struct collector *c, struct bytes trail)
{
    const struct deed *deeds = (const void *)c->all->deeds.at;

    if (trail.len < c->trail.len ||
        !bytes_equal(buf_bytes(&c->trail), (struct bytes){trail.at, c->trail.len})) {
        c->model = (struct naive){0};
        c->trail.len = 0;
    }
    while (c->trail.len < trail.len) {
        const struct bytes text = {trail.at + c->trail.len, NUMBER_BYTES};
        int64_t number;
        check(parse_i64(text, &number));
        const struct deed *d = &deeds[number - NUMBER_FIRST];
        if (d->stopped)
            world_fail(c->all->world, "transaction %d was stopped, and is there (E2)",
                       (int)number);
        for (uint32_t i = 0; i < d->n; i++)
            (void)run(c, &d->steps[i]);
        buf_put(&c->trail, text.at, text.len);
    }
}

static void put_line(struct buf *out, const char *before, struct bytes resp, size_t from)
{
    buf_putf(out, "%s", before);
    for (size_t i = from; i < resp.len && i < from + TOLD_MAX; i++)
        if (resp.at[i] != '\r') buf_put_u8(out, resp.at[i] == '\n' ? ' ' : resp.at[i]);
}

static _Noreturn void differs(struct collector *c, const struct naive_step *step,
                              struct bytes told, struct bytes expected)
{
    struct world *w = c->all->world;
    struct buf why = buf_new(&w->mem), words = buf_new(&w->mem);
    size_t same = 0;

    while (same < told.len && same < expected.len && told.at[same] == expected.at[same])
        same++;
    same -= same % (TOLD_MAX / 2);
    (void)naive_words(step, &words);
    put_line(&why, "\n  asked: ", buf_bytes(&words), 0);
    put_line(&why, "\n  told:  ", told, same);
    put_line(&why, "\n  model: ", expected, same);
    world_fail(w, "a reply of s%u is not the model's behind byte %zu (E1)%.*s",
               c->caller.target + 1, same, (int)why.len, (const char *)why.at);
}

static void judge(struct collector *c, struct cursor in)
{
    struct bytes told, trail = {NULL, 0};

    check(reply_read_whole(&in, &told));
    struct cursor first = cursor_of(told);
    check(bytes_equal(told, BYTES_OF("$-1\r\n")) || reply_read_bulk(&first, &trail));
    follow(c, trail);

    const struct naive before = c->model; /* the next trail may lack this one */
    for (uint32_t i = 0; i < c->deed.n; i++) {
        const struct bytes expected = run(c, &c->deed.steps[i]);
        check(reply_read_whole(&in, &told));
        if (expected.len > 0 && !bytes_equal(told, expected))
            differs(c, &c->deed.steps[i], told, expected);
    }
    c->model = before;
    c->surveyed += c->surveys;
    c->all->world->report.marks[MARK_collected]++;
}

static void answered(void *ctx, struct bytes reply)
{
    struct collector *c = ctx;
    struct world *w = c->all->world;
    struct cursor in = cursor_of(reply);
    int64_t n;

    if (--c->waits > 0 || c->deed.n == 0) return;
    if (reply_read_head(&in, '*', &n)) {
        judge(c, in);
        return;
    }
    const bool is_final = reply.len > 5 && memcmp(reply.at, "-ERR ", 5) == 0;
    if (reply.at[0] != '-' || (is_final && !c->deed.stopped))
        world_fail(w, "EXEC is answered %.*s", (int)reply.len, (const char *)reply.at);
    w->report.marks[MARK_stopped] += is_final;
    if (is_final) return;
    world_say(w, "     collector at s%u: %.*s", c->caller.target + 1, (int)reply.len - 2,
              (const char *)reply.at);
    caller_next(&c->caller);
    caller_give_up(&c->caller);
}

/* ---- connections and time ---- */

static void gone(void *ctx)
{
    struct collector *c = ctx;

    c->waits = 0;
}

void collectors_stream(struct world *w, struct net_stream *s, enum input_kind kind)
{
    caller_stream(&w->collectors->list[s->ends[0].node - ROAM_NODE].caller, s, kind);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct collector *c = &w->collectors->list[number];

    (void)unused;
    if (c->surveyed == NAIVE_KEYS) return;
    if (caller_tick(&c->caller, c->waits > 0) && c->waits == 0)
        (c->all->ends ? survey : act)(c);
    /* In bursts, so that several entries are staged at once. */
    const uint64_t most_ms = w->time.now_ns % SEC_NS < 50 * MS_NS ? 5 : 200;
    timeline_at(&w->time, w->time.now_ns + prng_range(&c->prng, MS_NS, most_ms * MS_NS),
                on_tick, w, number, 0);
}

static void on_audit(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct collectors *all = w->collectors;

    (void)unused;
    (void)unused_too;
    all->tidy = trees_audit(w, &all->states,
                            bytes_of_str(naive_key_name(NAIVE_FLEETING)));
    for (uint32_t i = 0; i < COLLECTORS; i++)
        all->tidy &= all->list[i].surveyed == NAIVE_KEYS;
    if (!all->tidy)
        timeline_at(&w->time, w->time.now_ns + AUDIT_MS * MS_NS, on_audit, w, 0, 0);
}

struct collectors *collectors_new(struct world *w)
{
    if (!w->plan->collectors) return NULL;

    struct collectors *all = mem_zero(&w->mem, sizeof *all);
    all->world = w;
    all->kind = w->plan->long_strings ? NAIVE_STRINGS : NAIVE_COLLECTIONS;
    all->deeds = all->text = all->words = buf_new(&w->mem);
    all->states = hmap_new(&w->mem);
    for (uint32_t i = 0; i < COLLECTORS; i++) {
        struct collector *c = &all->list[i];
        c->all = all;
        c->prng = prng_for(w->seed, PRNG_CLIENTS + 900 + i);
        c->trail = buf_new(&w->mem);
        c->caller = (struct caller){.world = w,
                                    .node = ROAM_NODE + i,
                                    .target = i % w->plan->machines,
                                    .in = buf_new(&w->mem),
                                    .replied = answered,
                                    .gone = gone,
                                    .ctx = c};
    }
    return all;
}

void collectors_begin(struct world *w)
{
    if (w->collectors == NULL) return;
    for (uint32_t i = 0; i < COLLECTORS; i++)
        on_tick(w, i, 0);
    on_audit(w, 0, 0);
}

void collectors_finish(struct world *w)
{
    if (w->collectors != NULL) w->collectors->ends = true;
}

bool collectors_finished(struct world *w)
{
    return w->collectors == NULL || w->collectors->tidy;
}
