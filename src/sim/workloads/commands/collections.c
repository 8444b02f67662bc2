/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the collection workload and the checks. collections.h defines the terms. */
#include "sim/workloads/commands/collections.h"

#include <stdio.h>

#include "base/text.h"
#include "sim/checkers/collection_model.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/trees_audit.h"
#include "sim/exemption.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/sim_conn.h"
#include "sim/workloads/workload.h"

enum {
    CLIENTS = 3,
    STEPS_MAX = 16,
    /* The first transaction number. Each writing transaction appends its number to one
     * shared string key (TRAIL). Starting at 10000 gives every number five digits. */
    FIRST_TXN_NUMBER = 10000,
    FIRST_ABSENT_NUMBER = 99990,
    TXN_NUMBER_BYTES = 5,
    AUDIT_INTERVAL_MS = 400,
    SHOWN_BYTES_MAX = 60,
    SCRIPT_BYTES = 512,
};
#define TRAIL "own:{a}trail"

enum script_ending {
    ENDING_RETURN = 0,
    ENDING_ERROR,
    ENDING_OTHER_SHARD,
    ENDING_OVER_LIMIT,
    N_ENDINGS
};

/* For each ending of a test script: the script's last line of Lua, and the start of the expected
 * error reply. The Lua variable `told` holds the replies to the script's commands. */
static const struct {
    const char *line, *error;
} endings[N_ENDINGS] = {
    [ENDING_RETURN] = {"return told", NULL},
    [ENDING_ERROR] = {"redis.call('GET')", "-ERR Wrong number of args"},
    /* The key "elsewhere" belongs to another shard, so the server aborts the script. */
    [ENDING_OTHER_SHARD] = {"redis.call('GET', 'elsewhere')", "-ERR Script attempted"},
    /* string.rep with this count makes the server stop the script immediately for
     * exceeding the instruction limit. Reaching the limit with a Lua loop would take 0.2
     * s. */
    [ENDING_OVER_LIMIT] = {"pcall(string.rep, '', 1e9) return told", "-ERR the script was stopped"},
};
#define COMMAND_SCRIPT "local told = redis.pcall(unpack(ARGV))"
/* A Lua script that runs a whole transaction. ARGV holds the transaction number, followed
 * by the commands, each preceded by its argument count.
 *
 * The script appends the five-digit transaction number to KEYS[1] in two steps: one digit
 * before the commands, and four digits after them. If only part of a script is applied,
 * the length of KEYS[1] is therefore not a multiple of five. */
#define TXN_SCRIPT                                                                                 \
    "local told, at = {redis.call('GET', KEYS[1])}, 2 "                                            \
    "if ARGV[1] ~= '0' then redis.call('APPEND', KEYS[1], ARGV[1]:sub(1, 1)) end "                 \
    "while ARGV[at] do "                                                                           \
    "  told[#told + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) "                        \
    "  at = at + 1 + ARGV[at] "                                                                    \
    "end "                                                                                         \
    "if ARGV[1] ~= '0' then redis.call('APPEND', KEYS[1], ARGV[1]:sub(2)) end"
/* A Lua script that records which of the keys after KEYS[1], the trail, are absent. The entry for
 * the key with the number n is FIRST_ABSENT_NUMBER + n. */
#define ABSENT_KEYS_SCRIPT                                                                         \
    "local has_trail = redis.call('EXISTS', KEYS[1]) == 1 for i = 2, #KEYS do "                    \
    "if not has_trail then redis.call('DEL', KEYS[i]) "                                            \
    "elseif redis.call('EXISTS', KEYS[i]) == 0 then "                                              \
    "redis.call('APPEND', KEYS[1], '9999' .. KEYS[i]:sub(-1)) end end"

/* One transaction of this workload: up to STEPS_MAX commands, sent as an EXEC or as one
 * script. */
struct collection_txn {
    struct model_step steps[STEPS_MAX];
    uint32_t n_steps;
    /* The transaction's number, or 0 for a read-only transaction. The transaction appends
     * this number to the string key TRAIL, which therefore lists the applied transactions
     * in order. */
    uint32_t number;
    bool is_script; /* The transaction is one script instead of an EXEC. */
    /* Whether the transaction's script succeeds, raises an error or is aborted. If the
     * transaction is an EXEC, this applies to a script that wraps the last command. */
    enum script_ending ending;
};

struct collection_client {
    struct collection_clients *all;
    struct prng prng;
    struct sim_conn conn;
    uint32_t replies_left; /* Number of outstanding replies. Only the last reply is checked. */
    /* The transaction in progress. `txn.n_steps` is 0 if the pending command is not a
     * transaction. */
    struct collection_txn txn;
    struct collection_model model;
    /* The numbers of the transactions that this client has replayed in its reference
     * model `model`, in order and as text. */
    struct buf trail;
    /* The number of an acknowledged transaction that this connection's next read must
     * include, or 0. The string key TRAIL shows which transactions a read includes. */
    uint32_t must_see_txn;
    uint64_t must_see_sent_ns;       /* When that transaction was sent. */
    uint32_t n_vanished[MODEL_KEYS]; /* How often each key of the model has vanished. */
    bool is_final_read;
    /* Number of keys that this client has read completely at the end of the run. */
    uint32_t n_final_keys_read;
};

struct collection_clients {
    struct world *world;
    enum model_kind kind;
    struct collection_client list[CLIENTS];
    struct buf txns; /* All transactions that write, indexed by number - FIRST_TXN_NUMBER. */
    struct buf text, args;
    /* Hashes of the replicas' data, which trees_audit_cluster() compares across calls. */
    struct hmap replica_hashes;
    uint32_t n_evictions[MODEL_KEYS];
    bool evicts; /* The keyspace has an eviction policy. */
    bool is_finishing, is_cleaned_up;
};

/* ---- requests ---- */

static bool is_aborted_script(const struct collection_txn *d)
{
    return d->ending == ENDING_OTHER_SHARD || d->ending == ENDING_OVER_LIMIT;
}

/* Appends the first two arguments of a script command: EVAL (or EVAL_RO if the
 * transaction `d` only reads), and the Lua text. The text is `script` followed by the
 * last line for `ending`. */
static void put_eval_header(struct reply *r, const struct collection_txn *d, const char *script,
                            enum script_ending ending)
{
    char text[SCRIPT_BYTES];

    snprintf(text, sizeof text, "%s %s", script, endings[ending].line);
    reply_bulk_str(r, d->number != 0 ? "EVAL" : "EVAL_RO");
    reply_bulk_str(r, text);
}

static void put_step(struct collection_client *c, const struct model_step *step,
                     enum script_ending ending)
{
    const bool scripted = ending != ENDING_RETURN ||
                          (step->key == step->target_key && prng_chance(&c->prng, 200));
    struct buf *words = &c->all->args;
    struct reply r = {&c->all->text, 2};

    words->len = 0;
    reply_array(&r, model_encode_step(c->all->kind, step, words) + (scripted ? 4 : 0));
    if (scripted) {
        put_eval_header(&r, &c->txn, COMMAND_SCRIPT, ending);
        reply_bulk_int(&r, 1);
        reply_bulk_str(&r, model_key_name(c->all->kind, step->key));
    }
    buf_put(r.out, words->at, words->len);
}

static bool is_key_in_trail_slot(uint32_t key)
{
    return strstr(model_key_name(MODEL_COLLECTIONS, key), "{a}") != NULL;
}

static bool is_in_trail_slot(const struct model_step *step)
{
    return is_key_in_trail_slot(step->key) && is_key_in_trail_slot(step->target_key);
}

static bool has_one_shard(const struct world *w)
{
    return !plan_has_resharding(w->plan) && strstr(test_keyspace_policy(w), "SHARDS") == NULL;
}

static void put_absent_keys_script(struct collection_clients *all)
{
    struct buf *keys = &all->args;
    uint32_t n_keys = 1;

    keys->len = 0;
    for (uint32_t key = 0; key < MODEL_KEYS; key++) {
        if (!has_one_shard(all->world) && !is_key_in_trail_slot(key)) continue;
        buf_putf(keys, " %s", model_key_name(all->kind, key));
        n_keys++;
    }
    buf_putf(&all->text, "EVAL \"" ABSENT_KEYS_SCRIPT "\" %u " TRAIL "%.*s\r\n", n_keys,
             (int)keys->len, (const char *)keys->at);
}

static void put_exec(struct collection_client *c)
{
    const struct collection_txn *d = &c->txn;
    struct buf *text = &c->all->text;

    buf_putf(text, "MULTI\r\n");
    if (c->all->evicts) put_absent_keys_script(c->all);
    buf_putf(text, "GET " TRAIL "\r\n");
    for (uint32_t i = 0; i < d->n_steps; i++)
        put_step(c, &d->steps[i], i + 1 == d->n_steps ? d->ending : ENDING_RETURN);
    if (d->number != 0) buf_putf(text, "APPEND " TRAIL " %u\r\n", d->number);
    buf_putf(text, "EXEC\r\n");
    c->replies_left = 3 + d->n_steps + (d->number != 0) + c->all->evicts;
}

/* Appends the client's transaction to the request as one Lua script. The script's reply has the
 * same leading elements as the reply to the equivalent EXEC.
 *
 * The script always declares the key TRAIL, which lists the applied transactions, in KEYS. The
 * script declares its other keys only some of the time, but always if the script is meant to be
 * aborted. The reason is the mutant script_halves (mutant.def), which affects only undeclared keys.
 * The checker should detect that mutant only by finding a partly applied script. */
static void put_script(struct collection_client *c)
{
    const struct collection_txn *d = &c->txn;
    const uint32_t n_keys = is_aborted_script(d) || prng_chance(&c->prng, 500) ? 2 * d->n_steps : 0;
    struct reply r = {&c->all->text, 2}, args = {&c->all->args, 2};
    uint32_t n_args = 1;

    args.out->len = 0;
    reply_bulk_int(&args, d->number);
    for (uint32_t i = 0; i < d->n_steps; i++) {
        const uint32_t n = model_encode_step(c->all->kind, &d->steps[i], r.out);
        reply_bulk_int(&args, n);
        buf_put(args.out, r.out->at, r.out->len);
        r.out->len = 0;
        n_args += 1 + n;
    }
    reply_array(&r, 4 + n_keys + n_args);
    put_eval_header(&r, d, TXN_SCRIPT, d->ending);
    reply_bulk_int(&r, 1 + n_keys);
    reply_bulk_str(&r, TRAIL);
    for (uint32_t i = 0; i < n_keys / 2; i++) {
        reply_bulk_str(&r, model_key_name(c->all->kind, d->steps[i].key));
        reply_bulk_str(&r, model_key_name(c->all->kind, d->steps[i].target_key));
    }
    buf_put(r.out, args.out->at, args.out->len);
    c->replies_left = 1;
}

static void send_txn(struct collection_client *c)
{
    struct collection_clients *all = c->all;

    all->text.len = 0;
    (c->txn.is_script ? put_script : put_exec)(c);
    buf_put_u8(&all->text, 0);
    if (c->txn.number != 0) buf_put(&all->txns, &c->txn, sizeof c->txn);
    sim_conn_send(&c->conn, (const char *)all->text.at);
}

static void send_random_request(struct collection_client *c)
{
    /* If the keyspace has several shards, the client sends no KEYSPACE FLUSH, which is
     * not atomic across shards. The client also limits each script to the keys of one
     * shard. */
    const bool one_shard = has_one_shard(c->all->world);
    /* A failover that loses writes can leave a cross-shard transaction partly applied. */
    const bool is_lossy = (c->all->world->plan->traits & PLAN_LOSSY) != 0;
    struct collection_txn *d = &c->txn;

    *d = (struct collection_txn){0};
    if (one_shard && !c->all->world->plan->shares_keyspace && prng_chance(&c->prng, 4)) {
        c->replies_left = 1;
        sim_conn_send(&c->conn, "KEYSPACE FLUSH own\r\n");
        return;
    }
    /* Sometimes read outside a transaction. Under READ any and ACK async, such a read
     * makes a follower expose writes that the follower has received but that are not yet
     * committed. */
    if (prng_chance(&c->prng, 150)) {
        c->replies_left = 1;
        sim_conn_send(&c->conn, "STRLEN " TRAIL "\r\n");
        return;
    }
    const bool writes = prng_chance(&c->prng, 800);
    if (writes) d->number = FIRST_TXN_NUMBER + (uint32_t)(c->all->txns.len / sizeof *d);
    if (writes && prng_chance(&c->prng, 180))
        d->ending = (enum script_ending)prng_range(&c->prng, ENDING_ERROR, ENDING_OVER_LIMIT);
    /* Before an ADOPT, the key "elsewhere" may be in the script's own shard. */
    if (d->ending == ENDING_OTHER_SHARD && plan_has_resharding(c->all->world->plan))
        d->ending = ENDING_RETURN;
    d->is_script = prng_chance(&c->prng, 350) && !c->all->evicts;
    for (uint64_t left = prng_range(&c->prng, 1, 4); left > 0;) {
        const uint32_t n = model_draw_steps(&c->prng, c->all->kind, writes, d->steps + d->n_steps);
        if ((d->is_script || is_lossy || c->all->evicts) && !one_shard &&
            !is_in_trail_slot(d->steps + d->n_steps))
            continue;
        d->n_steps += n;
        left--;
    }
    /* To make an EXEC fail or abort, the client wraps the last command in a script, which
     * declares only one key. That is not possible for a command with two keys, so let
     * such a transaction succeed instead. */
    const struct model_step *last = &d->steps[d->n_steps - 1];
    if (!d->is_script && last->key != last->target_key) d->ending = ENDING_RETURN;
    send_txn(c);
}

static void send_final_read(struct collection_client *c)
{
    struct collection_txn *d = &c->txn;

    *d = (struct collection_txn){0};
    while (
        model_nth_read_step(c->all->kind, c->n_final_keys_read, d->n_steps, &d->steps[d->n_steps]))
        check(++d->n_steps < STEPS_MAX);
    c->is_final_read = true;
    send_txn(c);
}

/* ---- checking ---- */

static struct bytes apply_to_model(struct collection_client *c, const struct model_step *step)
{
    struct reply r = {&c->all->text, 2};

    r.out->len = 0;
    model_apply_step(c->all->kind, &c->model, step, &r);
    return buf_bytes(r.out);
}

static void check_trail_length(const struct collection_client *c, size_t len)
{
    if (len % TXN_NUMBER_BYTES != 0)
        world_fail(c->all->world, "s%u shows a partly applied script (E2)", c->conn.target + 1);
}

static void replay_absent_key(struct collection_client *c, uint32_t key)
{
    if (c->model.keys[key].type != 0 && ++c->n_vanished[key] > c->all->n_evictions[key])
        world_fail(c->all->world, "%s has vanished, but was not evicted (E5)",
                   model_key_name(c->all->kind, key));
    c->model.keys[key] = (struct model_key){0};
}

static void replay_trail(struct collection_client *c, struct bytes trail)
{
    const struct collection_txn *txns = (const void *)c->all->txns.at;

    check_trail_length(c, trail.len);
    if (EXEMPT(own_write_after_flush,
               trail.len < c->trail.len ||
                   !bytes_equal(buf_bytes(&c->trail), (struct bytes){trail.at, c->trail.len}))) {
        c->model = (struct collection_model){0};
        c->trail.len = 0;
        memset(c->n_vanished, 0, sizeof c->n_vanished);
        /* The server's list of applied transactions does not start with the list that
         * this client saw before. The keyspace was flushed or writes were lost, so no
         * longer require the client's last write to be in the list. */
        c->must_see_txn = 0;
    }
    while (c->trail.len < trail.len) {
        const struct bytes text = {trail.at + c->trail.len, TXN_NUMBER_BYTES};
        int64_t number;
        check(parse_i64(text, &number));
        buf_put(&c->trail, text.at, text.len);
        if (number >= FIRST_ABSENT_NUMBER) {
            replay_absent_key(c, (uint32_t)(number - FIRST_ABSENT_NUMBER));
            continue;
        }
        const struct collection_txn *d = &txns[number - FIRST_TXN_NUMBER];
        if (is_aborted_script(d))
            world_fail(c->all->world, "transaction %d was aborted, but its writes are visible (E2)",
                       (int)number);
        for (uint32_t i = 0; i < d->n_steps; i++)
            (void)apply_to_model(c, &d->steps[i]);
        c->all->world->report.marks[MARK_scripts_failed] += d->ending == ENDING_ERROR;
        if (c->must_see_txn == number) c->must_see_txn = 0;
    }
    const struct world *w = c->all->world;
    if (EXEMPT(own_write_lost, (w->plan->traits & PLAN_LOSSY) != 0 &&
                                   c->must_see_sent_ns <= checks_loss_times(w)->leader_change_ns))
        c->must_see_txn = 0;
    if (c->must_see_txn != 0)
        world_fail(c->all->world,
                   "transaction %u was acknowledged, but its writes are missing (E4)",
                   c->must_see_txn);
}

static void put_resp_excerpt(struct buf *out, const char *before, struct bytes resp, size_t from)
{
    buf_putf(out, "%s", before);
    for (size_t i = from; i < resp.len && i < from + SHOWN_BYTES_MAX; i++)
        if (resp.at[i] != '\r') buf_put_u8(out, resp.at[i] == '\n' ? ' ' : resp.at[i]);
}

[[noreturn]] static void fail_reply_mismatch(struct collection_client *c,
                                             const struct model_step *step, struct bytes actual,
                                             struct bytes expected)
{
    struct world *w = c->all->world;
    struct buf why = buf_new(&w->mem), words = buf_new(&w->mem);
    size_t same = 0;

    while (same < actual.len && same < expected.len && actual.at[same] == expected.at[same])
        same++;
    same -= same % (SHOWN_BYTES_MAX / 2);
    (void)model_encode_step(c->all->kind, step, &words);
    put_resp_excerpt(&why, "\n  asked: ", buf_bytes(&words), 0);
    put_resp_excerpt(&why, "\n  told:  ", actual, same);
    put_resp_excerpt(&why, "\n  model: ", expected, same);
    world_fail(w, "a reply of s%u differs from the model after byte %zu (E1)%.*s",
               c->conn.target + 1, same, (int)why.len, (const char *)why.at);
}

static void check_txn_replies(struct collection_client *c, struct cursor in)
{
    struct bytes actual, trail = {NULL, 0};

    if (c->all->evicts) check(reply_read_any(&in, &actual) && actual.at[0] != '-');
    check(reply_read_any(&in, &actual));
    struct cursor first = cursor_of(actual);
    check(bytes_equal(actual, BYTES_OF("$-1\r\n")) || reply_read_bulk(&first, &trail));
    replay_trail(c, trail);

    /* Run this transaction in the reference model only to compute the expected replies,
     * and restore the model afterwards. The transaction may still be lost. The model
     * applies the transaction permanently only when a later read finds its number in the
     * key TRAIL, which lists the applied transactions. */
    const struct collection_model before = c->model;
    for (uint32_t i = 0; i < c->txn.n_steps; i++) {
        struct bytes expected = apply_to_model(c, &c->txn.steps[i]);
        check(reply_read_any(&in, &actual));
        if (i + 1 == c->txn.n_steps && c->txn.ending != ENDING_RETURN) {
            expected = bytes_of_str(endings[c->txn.ending].error);
            if (actual.len > expected.len) actual.len = expected.len;
        }
        if (expected.len > 0 && !bytes_equal(actual, expected))
            fail_reply_mismatch(c, &c->txn.steps[i], actual, expected);
    }
    c->model = before;
    c->n_final_keys_read += c->is_final_read;
    c->all->world->report.marks[MARK_collection_txns]++;
}

/* Records that the next read on this connection must include the transaction that was
 * just acknowledged (rule E4 in collections.h). The key TRAIL lists the applied
 * transactions. The check is skipped if that list was empty, because the client could
 * then not distinguish a later KEYSPACE FLUSH from a lost write. */
static void require_read_your_write(struct collection_client *c)
{
    if (EXEMPT(own_write_after_flush, c->trail.len == 0)) return;
    c->must_see_txn = c->txn.number;
    c->must_see_sent_ns = c->conn.sent_ns;
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct collection_client *c = ctx;
    const struct collection_txn *d = &c->txn;
    struct world *w = c->all->world;
    struct cursor in = cursor_of(reply);
    int64_t n;

    if (--c->replies_left > 0) return;
    if (d->n_steps == 0) {
        /* The request was no transaction, but STRLEN or KEYSPACE FLUSH. An integer is the
         * reply to STRLEN of the key TRAIL. */
        if (reply_read_int(reply, &n)) check_trail_length(c, (size_t)n);
        return;
    }
    const bool is_error = is_aborted_script(d) || (d->is_script && d->ending == ENDING_ERROR);
    if (!is_error && reply_read_header(&in, '*', &n)) {
        check_txn_replies(c, in);
        require_read_your_write(c);
        return;
    }
    if (is_error && bytes_start_with(reply, endings[d->ending].error)) {
        if (!is_aborted_script(d)) require_read_your_write(c);
        w->report.marks[MARK_scripts_aborted] += d->ending == ENDING_OTHER_SHARD;
        w->report.marks[MARK_script_step_limits] += d->ending == ENDING_OVER_LIMIT;
        return;
    }
    if (reply.at[0] != '-' || bytes_start_with(reply, "-ERR "))
        world_fail(w, "a transaction received an unexpected reply: %.*s", (int)reply.len,
                   (const char *)reply.at);
    world_log(w, "     collection client at s%u: %.*s", c->conn.target + 1, (int)reply.len - 2,
              (const char *)reply.at);
    sim_conn_select_next_server(&c->conn);
    sim_conn_disconnect(&c->conn);
}

/* ---- connections and timers ---- */

static void on_disconnect(void *ctx)
{
    struct collection_client *c = ctx;

    c->replies_left = c->must_see_txn = 0;
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct collection_client *c = &w->collection_clients->list[number];

    (void)unused;
    if (c->n_final_keys_read == MODEL_KEYS) return;
    if (sim_conn_ensure_connected(&c->conn, c->replies_left > 0) && c->replies_left == 0)
        (c->all->is_finishing ? send_final_read : send_random_request)(c);
    /* Send a burst of requests in the first 50 ms of each second, so that the leader has
     * several uncommitted log entries at the same time. */
    const uint64_t pause_ms_max = w->time.now_ns % NS_PER_SEC < 50 * NS_PER_MS ? 5 : 200;
    timeline_schedule(&w->time,
                      w->time.now_ns + prng_range(&c->prng, NS_PER_MS, pause_ms_max * NS_PER_MS),
                      on_tick, w, number, 0);
}

static void on_audit_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct collection_clients *all = w->collection_clients;

    (void)unused;
    (void)unused_too;
    all->is_cleaned_up = trees_audit_cluster(
        w, &all->replica_hashes, bytes_of_str(model_key_name(all->kind, MODEL_SHORT_TTL_KEY)));
    for (uint32_t i = 0; i < CLIENTS; i++)
        all->is_cleaned_up &= all->list[i].n_final_keys_read == MODEL_KEYS;
    if (!all->is_cleaned_up)
        timeline_schedule(&w->time, w->time.now_ns + AUDIT_INTERVAL_MS * NS_PER_MS, on_audit_timer,
                          w, 0, 0);
}

struct collection_clients *collection_clients_new(struct world *w)
{
    if (!w->plan->collection_clients) return NULL;

    struct collection_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    all->kind = w->plan->long_strings   ? MODEL_STRINGS
                : w->plan->small_hashes ? MODEL_SMALL_HASHES
                : w->plan->long_names   ? MODEL_LONG_NAMES
                                        : MODEL_COLLECTIONS;
    const char *policy = w->plan->policies[0];
    if (policy != NULL && strstr(policy, "MODE paxos") != NULL)
        all->kind = w->plan->long_strings ? MODEL_PAXOS_STRINGS : MODEL_PAXOS;
    all->evicts = policy != NULL && strstr(policy, "EVICT") != NULL;
    all->txns = all->text = all->args = buf_new(&w->mem);
    all->replica_hashes = hmap_new(&w->mem);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct collection_client *c = &all->list[i];
        c->all = all;
        c->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 900 + i);
        c->trail = buf_new(&w->mem);
        c->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, c);
        c->conn.on_raw_reply = on_reply;
    }
    return all;
}

void collection_clients_begin(struct world *w)
{
    if (w->collection_clients == NULL) return;
    for (uint32_t i = 0; i < CLIENTS; i++)
        on_tick(w, i, 0);
    on_audit_timer(w, 0, 0);
}

void collection_clients_on_evicted(struct world *w, struct bytes key)
{
    struct collection_clients *all = w->collection_clients;

    for (uint32_t i = 0; all != NULL && i < MODEL_KEYS; i++)
        all->n_evictions[i] += bytes_equal(key, bytes_of_str(model_key_name(all->kind, i)));
}

void collection_clients_finish(struct world *w)
{
    if (w->collection_clients != NULL) w->collection_clients->is_finishing = true;
}

bool collection_clients_finished(struct world *w)
{
    return w->collection_clients == NULL || w->collection_clients->is_cleaned_up;
}
