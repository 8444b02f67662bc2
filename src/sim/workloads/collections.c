/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the collection workload and the checks. collections.h defines the terms. */
#include "sim/workloads/collections.h"

#include <stdio.h>

#include "base/text.h"
#include "sim/checkers/collection_model.h"
#include "sim/checkers/trees.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/client.h"
#include "sim/workloads/workload.h"

enum {
    CLIENTS = 3,
    STEPS_MAX = 16,
    /* The first transaction number. Each writing transaction appends its number to one
     * shared string key (TRAIL). Starting at 10000 gives every number five digits. */
    NUMBER_FIRST = 10000,
    NUMBER_BYTES = 5,
    AUDIT_MS = 400,
    TOLD_MAX = 60,
    SCRIPT_BYTES = 512,
};
#define TRAIL "own:{a}trail"

enum ending { ENDS_WELL = 0, ENDS_FAILING, ENDS_ASTRAY, ENDS_SPENT, ENDINGS };

/* For each way in which a test script can end: the script's last line of Lua, and the
 * start of the expected error reply. The Lua variable `told` holds the replies to the
 * script's commands. */
static const struct {
    const char *line, *error;
} endings[ENDINGS] = {
    [ENDS_WELL] = {"return told", NULL},
    [ENDS_FAILING] = {"redis.call('GET')", "-ERR Wrong number of args"},
    /* The key "elsewhere" belongs to another shard, so the server aborts the script. */
    [ENDS_ASTRAY] = {"redis.call('GET', 'elsewhere')", "-ERR Script attempted"},
    /* string.rep with this count makes the server stop the script immediately for
     * exceeding the instruction limit. Reaching the limit with a Lua loop would take 0.2
     * s. */
    [ENDS_SPENT] = {"pcall(string.rep, '', 1e9) return told", "-ERR the script was stopped"},
};
#define SCRIPT_OF_ONE "local told = redis.pcall(unpack(ARGV))"
/* A Lua script that runs a whole transaction. ARGV holds the transaction number, followed
 * by the commands, each preceded by its argument count.
 *
 * The script appends the five-digit transaction number to KEYS[1] in two steps: one digit
 * before the commands, and four digits after them. If only part of a script is applied,
 * the length of KEYS[1] is therefore not a multiple of five. */
#define SCRIPT_OF_ALL                                                                              \
    "local told, at = {redis.call('GET', KEYS[1])}, 2 "                                            \
    "if ARGV[1] ~= '0' then redis.call('APPEND', KEYS[1], ARGV[1]:sub(1, 1)) end "                 \
    "while ARGV[at] do "                                                                           \
    "  told[#told + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) "                        \
    "  at = at + 1 + ARGV[at] "                                                                    \
    "end "                                                                                         \
    "if ARGV[1] ~= '0' then redis.call('APPEND', KEYS[1], ARGV[1]:sub(2)) end"

/* One transaction of this workload: up to STEPS_MAX commands, sent as an EXEC or as one
 * script. */
struct deed {
    struct model_step steps[STEPS_MAX];
    uint32_t n;
    /* The transaction's number, or 0 for a read-only transaction. The transaction appends
     * this number to the string key TRAIL, which therefore lists the applied transactions
     * in order. */
    uint32_t number;
    bool scripted; /* The whole transaction is one script instead of an EXEC. */
    /* Whether the transaction's script succeeds, raises an error or is aborted. If the
     * transaction is an EXEC, this applies to a script that wraps the last command. */
    enum ending ending;
};

struct collection_client {
    struct collection_clients *all;
    struct prng prng;
    struct caller_permissions caller;
    uint32_t waits; /* Number of outstanding replies. Only the last reply is checked. */
    /* The transaction in progress. `deed.n` is 0 if the pending command is not a
     * transaction. */
    struct deed deed;
    struct collection_model model;
    /* The numbers of the transactions that this client has replayed in its reference
     * model `model`, in order and as text. */
    struct buf trail;
    /* The number of an acknowledged transaction that this connection's next read must
     * include, or 0. The string key TRAIL shows which transactions a read includes. */
    uint32_t owed;
    bool surveys; /* The current transaction is one of the reads at the end of the run. */
    /* Number of keys that this client has read completely at the end of the run. */
    uint32_t surveyed;
};

struct collection_clients {
    struct world *world;
    enum model_kind kind;
    struct collection_client list[CLIENTS];
    struct buf deeds; /* All transactions that write, indexed by number - NUMBER_FIRST. */
    struct buf text, words;
    /* Hashes of the replicas' data, which trees_audit() compares across calls. */
    struct hmap states;
    bool ends, tidy;
};

/* ---- requests ---- */

static bool is_stopped(const struct deed *d)
{
    return d->ending == ENDS_ASTRAY || d->ending == ENDS_SPENT;
}

/* Appends the first two arguments of a script command: EVAL (or EVAL_RO if the
 * transaction `d` only reads), and the Lua text. The text is `script` followed by the
 * last line for `ending`. */
static void put_eval(struct reply *r, const struct deed *d, const char *script, enum ending ending)
{
    char text[SCRIPT_BYTES];

    snprintf(text, sizeof text, "%s %s", script, endings[ending].line);
    reply_bulk_str(r, d->number != 0 ? "EVAL" : "EVAL_RO");
    reply_bulk_str(r, text);
}

static void put_step(struct collection_client *c, const struct model_step *step, enum ending ending)
{
    const bool scripted = ending != ENDS_WELL ||
                          (step->key == step->other && prng_chance(&c->prng, 200));
    struct buf *words = &c->all->words;
    struct reply r = {&c->all->text, 2};

    words->len = 0;
    reply_array(&r, model_words(c->all->kind, step, words) + (scripted ? 4 : 0));
    if (scripted) {
        put_eval(&r, &c->deed, SCRIPT_OF_ONE, ending);
        reply_bulk_int(&r, 1);
        reply_bulk_str(&r, model_key_name(c->all->kind, step->key));
    }
    buf_put(r.out, words->at, words->len);
}

static void put_exec(struct collection_client *c)
{
    const struct deed *d = &c->deed;
    struct buf *text = &c->all->text;

    buf_putf(text, "MULTI\r\nGET " TRAIL "\r\n");
    for (uint32_t i = 0; i < d->n; i++)
        put_step(c, &d->steps[i], i + 1 == d->n ? d->ending : ENDS_WELL);
    if (d->number != 0) buf_putf(text, "APPEND " TRAIL " %u\r\n", d->number);
    buf_putf(text, "EXEC\r\n");
    c->waits = 3 + d->n + (d->number != 0);
}

/* Appends the client's whole transaction to the request as one Lua script. The script's
 * reply has the same leading elements as the reply to the equivalent EXEC.
 *
 * The script always declares the key TRAIL, which lists the applied transactions, in
 * KEYS. The script declares its other keys only some of the time, but always if the
 * script is meant to be aborted. The reason is the deliberate bug script_halves
 * (mutant.def), which affects only undeclared keys. The checker should detect that bug
 * only by finding a partly applied script. */
static void put_script(struct collection_client *c)
{
    const struct deed *d = &c->deed;
    const uint32_t n_keys = is_stopped(d) || prng_chance(&c->prng, 500) ? 2 * d->n : 0;
    struct reply r = {&c->all->text, 2}, args = {&c->all->words, 2};
    uint32_t n_args = 1;

    args.out->len = 0;
    reply_bulk_int(&args, d->number);
    for (uint32_t i = 0; i < d->n; i++) {
        const uint32_t n = model_words(c->all->kind, &d->steps[i], r.out);
        reply_bulk_int(&args, n);
        buf_put(args.out, r.out->at, r.out->len);
        r.out->len = 0;
        n_args += 1 + n;
    }
    reply_array(&r, 4 + n_keys + n_args);
    put_eval(&r, d, SCRIPT_OF_ALL, d->ending);
    reply_bulk_int(&r, 1 + n_keys);
    reply_bulk_str(&r, TRAIL);
    for (uint32_t i = 0; i < n_keys / 2; i++) {
        reply_bulk_str(&r, model_key_name(c->all->kind, d->steps[i].key));
        reply_bulk_str(&r, model_key_name(c->all->kind, d->steps[i].other));
    }
    buf_put(r.out, args.out->at, args.out->len);
    c->waits = 1;
}

static void ask(struct collection_client *c)
{
    struct collection_clients *all = c->all;

    all->text.len = 0;
    (c->deed.scripted ? put_script : put_exec)(c);
    buf_put_u8(&all->text, 0);
    if (c->deed.number != 0) buf_put(&all->deeds, &c->deed, sizeof c->deed);
    caller_ask(&c->caller, (const char *)all->text.at);
}

static bool has_tag_of_trail(const struct model_step *step)
{
    return strstr(model_key_name(MODEL_COLLECTIONS, step->key), "{a}") != NULL &&
           strstr(model_key_name(MODEL_COLLECTIONS, step->other), "{a}") != NULL;
}

static void act(struct collection_client *c)
{
    /* If the keyspace has several shards, the client sends no KEYSPACE FLUSH, which is
     * not atomic across shards. The client also limits each script to the keys of one
     * shard. */
    const bool one_shard = !plan_reshards(c->all->world->plan) &&
                           strstr(clients_policy(c->all->world), "SHARDS") == NULL;
    /* A failover that loses writes can leave a cross-shard transaction partly applied. */
    const bool is_lossy = (c->all->world->plan->traits & PLAN_LOSSY) != 0;
    struct deed *d = &c->deed;

    *d = (struct deed){0};
    if (one_shard && !c->all->world->plan->shares_keyspace && prng_chance(&c->prng, 4)) {
        c->waits = 1;
        caller_ask(&c->caller, "KEYSPACE FLUSH own\r\n");
        return;
    }
    /* Sometimes read outside a transaction. Under READ any and ACK async, such a read
     * makes a follower expose writes that the follower has received but that are not yet
     * committed. */
    if (prng_chance(&c->prng, 150)) {
        c->waits = 1;
        caller_ask(&c->caller, "STRLEN " TRAIL "\r\n");
        return;
    }
    const bool writes = prng_chance(&c->prng, 800);
    if (writes) d->number = NUMBER_FIRST + (uint32_t)(c->all->deeds.len / sizeof *d);
    if (writes && prng_chance(&c->prng, 180))
        d->ending = (enum ending)prng_range(&c->prng, ENDS_FAILING, ENDS_SPENT);
    /* Before an ADOPT, the key "elsewhere" may be in the script's own shard. */
    if (d->ending == ENDS_ASTRAY && plan_reshards(c->all->world->plan)) d->ending = ENDS_WELL;
    d->scripted = prng_chance(&c->prng, 350);
    for (uint64_t left = prng_range(&c->prng, 1, 4); left > 0;) {
        const uint32_t n = model_draw(&c->prng, c->all->kind, writes, d->steps + d->n);
        if ((d->scripted || is_lossy) && !one_shard && !has_tag_of_trail(d->steps + d->n)) continue;
        d->n += n;
        left--;
    }
    /* To make an EXEC fail or abort, the client wraps the last command in a script, which
     * declares only one key. That is not possible for a command with two keys, so let
     * such a transaction succeed instead. */
    const struct model_step *last = &d->steps[d->n - 1];
    if (!d->scripted && last->key != last->other) d->ending = ENDS_WELL;
    ask(c);
}

static void survey(struct collection_client *c)
{
    struct deed *d = &c->deed;

    *d = (struct deed){0};
    while (model_survey(c->all->kind, c->surveyed, d->n, &d->steps[d->n]))
        check(++d->n < STEPS_MAX);
    c->surveys = true;
    ask(c);
}

/* ---- checking ---- */

static struct bytes run(struct collection_client *c, const struct model_step *step)
{
    struct reply r = {&c->all->text, 2};

    r.out->len = 0;
    model_run(&c->model, step, &r);
    return buf_bytes(r.out);
}

static void check_length(const struct collection_client *c, size_t len)
{
    if (len % NUMBER_BYTES != 0)
        world_fail(c->all->world, "s%u shows a partly applied script (E2)", c->caller.target + 1);
}

static void follow(struct collection_client *c, struct bytes trail)
{
    const struct deed *deeds = (const void *)c->all->deeds.at;

    check_length(c, trail.len);
    if (trail.len < c->trail.len ||
        !bytes_equal(buf_bytes(&c->trail), (struct bytes){trail.at, c->trail.len})) {
        c->model = (struct collection_model){0};
        c->trail.len = 0;
        /* The server's list of applied transactions does not start with the list that
         * this client saw before. The keyspace was flushed or writes were lost, so no
         * longer require the client's last write to be in the list. */
        c->owed = 0;
    }
    while (c->trail.len < trail.len) {
        const struct bytes text = {trail.at + c->trail.len, NUMBER_BYTES};
        int64_t number;
        check(parse_i64(text, &number));
        const struct deed *d = &deeds[number - NUMBER_FIRST];
        if (is_stopped(d))
            world_fail(c->all->world, "transaction %d was aborted, but its writes are visible (E2)",
                       (int)number);
        for (uint32_t i = 0; i < d->n; i++)
            (void)run(c, &d->steps[i]);
        buf_put(&c->trail, text.at, text.len);
        c->all->world->report.marks[MARK_failed] += d->ending == ENDS_FAILING;
        if (c->owed == number) c->owed = 0;
    }
    if (c->owed != 0)
        world_fail(c->all->world,
                   "transaction %u was acknowledged, but its writes are missing (E4)", c->owed);
}

static void put_line(struct buf *out, const char *before, struct bytes resp, size_t from)
{
    buf_putf(out, "%s", before);
    for (size_t i = from; i < resp.len && i < from + TOLD_MAX; i++)
        if (resp.at[i] != '\r') buf_put_u8(out, resp.at[i] == '\n' ? ' ' : resp.at[i]);
}

static _Noreturn void differs(struct collection_client *c, const struct model_step *step,
                              struct bytes told, struct bytes expected)
{
    struct world *w = c->all->world;
    struct buf why = buf_new(&w->mem), words = buf_new(&w->mem);
    size_t same = 0;

    while (same < told.len && same < expected.len && told.at[same] == expected.at[same])
        same++;
    same -= same % (TOLD_MAX / 2);
    (void)model_words(c->all->kind, step, &words);
    put_line(&why, "\n  asked: ", buf_bytes(&words), 0);
    put_line(&why, "\n  told:  ", told, same);
    put_line(&why, "\n  model: ", expected, same);
    world_fail(w, "a reply of s%u differs from the model after byte %zu (E1)%.*s",
               c->caller.target + 1, same, (int)why.len, (const char *)why.at);
}

static void check_results(struct collection_client *c, struct cursor in)
{
    struct bytes told, trail = {NULL, 0};

    check(reply_read_any(&in, &told));
    struct cursor first = cursor_of(told);
    check(bytes_equal(told, BYTES_OF("$-1\r\n")) || reply_read_bulk(&first, &trail));
    follow(c, trail);

    /* Run this transaction in the reference model only to compute the expected replies,
     * and restore the model afterwards. The transaction may still be lost. The model
     * applies the transaction permanently only when a later read finds its number in the
     * key TRAIL, which lists the applied transactions. */
    const struct collection_model before = c->model;
    for (uint32_t i = 0; i < c->deed.n; i++) {
        struct bytes expected = run(c, &c->deed.steps[i]);
        check(reply_read_any(&in, &told));
        if (i + 1 == c->deed.n && c->deed.ending != ENDS_WELL) {
            expected = bytes_of_str(endings[c->deed.ending].error);
            if (told.len > expected.len) told.len = expected.len;
        }
        if (expected.len > 0 && !bytes_equal(told, expected))
            differs(c, &c->deed.steps[i], told, expected);
    }
    c->model = before;
    c->surveyed += c->surveys;
    c->all->world->report.marks[MARK_collected]++;
}

/* Records that the next read on this connection must include the transaction that was
 * just acknowledged (rule E4 in collections.h). The key TRAIL lists the applied
 * transactions. The check is skipped if that list was empty, because the client could
 * then not distinguish a later KEYSPACE FLUSH from a lost write. */
static void owe(struct collection_client *c)
{
    if (c->trail.len > 0 && !(c->all->world->plan->traits & PLAN_LOSSY)) c->owed = c->deed.number;
}

static void answered(void *ctx, struct bytes reply)
{
    struct collection_client *c = ctx;
    const struct deed *d = &c->deed;
    struct world *w = c->all->world;
    struct cursor in = cursor_of(reply);
    int64_t n;

    if (--c->waits > 0) return;
    if (d->n == 0) {
        /* The request was no transaction, but STRLEN or KEYSPACE FLUSH. An integer is the
         * reply to STRLEN of the key TRAIL. */
        if (reply_read_int(reply, &n)) check_length(c, (size_t)n);
        return;
    }
    const bool is_error = is_stopped(d) || (d->scripted && d->ending == ENDS_FAILING);
    if (!is_error && reply_read_header(&in, '*', &n)) {
        check_results(c, in);
        owe(c);
        return;
    }
    if (is_error && reply_begins(reply, endings[d->ending].error)) {
        if (!is_stopped(d)) owe(c);
        w->report.marks[MARK_stopped] += d->ending == ENDS_ASTRAY;
        w->report.marks[MARK_spent] += d->ending == ENDS_SPENT;
        return;
    }
    if (reply.at[0] != '-' || reply_begins(reply, "-ERR "))
        world_fail(w, "a transaction received an unexpected reply: %.*s", (int)reply.len,
                   (const char *)reply.at);
    world_log(w, "     collection client at s%u: %.*s", c->caller.target + 1, (int)reply.len - 2,
              (const char *)reply.at);
    caller_next(&c->caller);
    caller_give_up(&c->caller);
}

/* ---- connections and timers ---- */

static void gone(void *ctx)
{
    struct collection_client *c = ctx;

    c->waits = c->owed = 0;
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct collection_client *c = &w->collection_clients->list[number];

    (void)unused;
    if (c->surveyed == MODEL_KEYS) return;
    if (caller_tick(&c->caller, c->waits > 0) && c->waits == 0) (c->all->ends ? survey : act)(c);
    /* Send a burst of requests in the first 50 ms of each second, so that the leader has
     * several uncommitted log entries at the same time. */
    const uint64_t most_ms = w->time.now_ns % NS_PER_SEC < 50 * NS_PER_MS ? 5 : 200;
    timeline_at(&w->time, w->time.now_ns + prng_range(&c->prng, NS_PER_MS, most_ms * NS_PER_MS),
                on_tick, w, number, 0);
}

static void on_audit(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct collection_clients *all = w->collection_clients;

    (void)unused;
    (void)unused_too;
    all->tidy = trees_audit(w, &all->states,
                            bytes_of_str(model_key_name(all->kind, MODEL_FLEETING)));
    for (uint32_t i = 0; i < CLIENTS; i++)
        all->tidy &= all->list[i].surveyed == MODEL_KEYS;
    if (!all->tidy) timeline_at(&w->time, w->time.now_ns + AUDIT_MS * NS_PER_MS, on_audit, w, 0, 0);
}

struct collection_clients *collection_clients_new(struct world *w)
{
    if (!w->plan->collection_clients) return NULL;

    struct collection_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    all->kind = w->plan->long_strings   ? MODEL_STRINGS
                : w->plan->small_hashes ? MODEL_SMALL_HASHES
                                        : MODEL_COLLECTIONS;
    const char *policy = w->plan->policies[0];
    if (policy != NULL && strstr(policy, "MODE paxos") != NULL) all->kind = MODEL_PAXOS;
    all->deeds = all->text = all->words = buf_new(&w->mem);
    all->states = hmap_new(&w->mem);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct collection_client *c = &all->list[i];
        c->all = all;
        c->prng = prng_for(w->seed, PRNG_CLIENTS + 900 + i);
        c->trail = buf_new(&w->mem);
        c->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .replied = answered,
                                                .gone = gone,
                                                .ctx = c};
    }
    return all;
}

void collection_clients_begin(struct world *w)
{
    if (w->collection_clients == NULL) return;
    for (uint32_t i = 0; i < CLIENTS; i++)
        on_tick(w, i, 0);
    on_audit(w, 0, 0);
}

void collection_clients_finish(struct world *w)
{
    if (w->collection_clients != NULL) w->collection_clients->ends = true;
}

bool collection_clients_finished(struct world *w)
{
    return w->collection_clients == NULL || w->collection_clients->tidy;
}
