/* SPDX-License-Identifier: Apache-2.0 */
/* The clients of the source: three writers, one user of locks, and an operator. See ledger.h. */
#include <inttypes.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "context/context.h"
#include "resp/reply.h"
#include "sim/recovery/ledger_state.h"

enum { LOCK_CLIENT = 3, OPERATOR_CLIENT = 4, LOCK_TTL_MS = 3600000 };

const char *const account_prefixes[ACCOUNTS] = {"own:{a}",  "own:{b}",  "own:{c}", "new1:{d}",
                                                "new2:{e}", "base:{f}", "z:{g}",   "z:{h}"};

struct ledger *ledger_of(struct world *source)
{
    return source->workload_run->state;
}

void ledger_set_activity(struct ledger *l, enum ledger_activity activity)
{
    l->activity = activity;
}

/* ---- writes ---- */

enum cell_change ledger_change_of(uint32_t write, uint32_t account, uint32_t *cell)
{
    struct prng p = prng_for_stream(write, account);

    *cell = (uint32_t)prng_below(&p, CELLS);
    return (enum cell_change)prng_below(&p, CHANGE_COUNT);
}

static uint32_t format_change(uint32_t write, uint32_t account, struct buf *out)
{
    const char *p = account_prefixes[account];
    uint32_t cell;
    const enum cell_change change = ledger_change_of(write, account, &cell);

    buf_putf(out, "RPUSH %slist %u\r\n", p, write);
    if (change == CHANGE_SET) buf_putf(out, "SET %ss%u %u\r\n", p, cell, write);
    if (change == CHANGE_RENAME)
        buf_putf(out, "SET %snew %u\r\nRENAME %snew %ss%u\r\n", p, write, p, p, cell);
    if (change == CHANGE_DELETE) buf_putf(out, "DEL %ss%u\r\n", p, cell);
    if (change == CHANGE_SET_FIELD) buf_putf(out, "HSET %shash %u %u\r\n", p, cell, write);
    if (change == CHANGE_DELETE_FIELD) buf_putf(out, "HDEL %shash %u\r\n", p, cell);
    return change == CHANGE_RENAME ? 3 : 2;
}

uint32_t ledger_format_write(const struct ledger *l, uint32_t write, struct buf *out)
{
    const struct ledger_write *x = &l->writes[write];
    uint32_t n = 2u + x->has_request_id;

    if (x->has_request_id) buf_putf(out, "CLIENT REQUEST id-%u\r\n", write);
    buf_putf(out, "MULTI\r\n");
    for (uint32_t a = 0; a < ACCOUNTS; a++)
        if (x->accounts & 1u << a) n += format_change(write, a, out);
    buf_putf(out, "EXEC");
    return n;
}

static void send_write(struct workload_client *client, struct ledger *l)
{
    const uint32_t write = l->pending[client->index] = l->next_write++;
    struct ledger_write *x = &l->writes[write];
    const uint64_t n_accounts = prng_range(&client->prng, 1, 4);
    struct buf text = buf_new(&l->world->mem);

    for (uint64_t i = 0; i < n_accounts; i++)
        x->accounts |= (uint8_t)(1u << prng_below(&client->prng, ACCOUNTS));
    /* MODE multi and paxos have no cross-shard transactions. */
    if ((l->changes_modes || l->is_leaderless) && x->accounts >> LOCK_ACCOUNTS != 0)
        x->accounts = (uint8_t)(1u << prng_range(&client->prng, LOCK_ACCOUNTS, ACCOUNTS - 1));
    x->has_request_id = n_accounts == 1;
    x->sent_ms = world_true_wall_time(l->world).ms;
    l->replies_left[client->index] = ledger_format_write(l, write, &text);
    workload_send(client, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void record_exec_reply(struct ledger *l, uint32_t write, struct bytes reply)
{
    struct ledger_write *x = &l->writes[write];
    struct cursor in = cursor_of(reply);
    struct bytes other;
    uint32_t cell;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    for (uint32_t a = 0; a < ACCOUNTS; a++) {
        if ((x->accounts & 1u << a) == 0) continue;
        check(reply_read_header(&in, ':', &n) && reply_read_any(&in, &other));
        x->list_lengths[a] = (uint32_t)n;
        if (ledger_change_of(write, a, &cell) == CHANGE_RENAME) check(reply_read_any(&in, &other));
    }
}

static void on_write_reply(struct workload_client *client, struct ledger *l,
                           enum op_outcome outcome, struct bytes reply)
{
    const uint32_t write = l->pending[client->index];

    client->is_waiting = reply.len > 0 && --l->replies_left[client->index] > 0;
    if (client->is_waiting) return;
    l->writes[write].outcome = outcome;
    l->writes[write].replied_ms = l->latest_clock_ms;
    l->writes[write].machine = client->conn.target;
    if (outcome == OUTCOME_OK) record_exec_reply(l, write, reply);
}

/* ---- locks ---- */

/* Acquires a new lock, or releases the last one. */
static void send_lock_request(struct workload_client *client, struct ledger *l)
{
    struct ledger_lock *lock = l->locks + l->n_locks;

    if (l->n_locks > 0 && lock[-1].token != 0 && !lock[-1].is_release_sent &&
        prng_chance(&client->prng, 600)) {
        lock[-1].is_release_sent = true;
        workload_send(client, "LOCK RELEASE %slock%u %" PRId64, account_prefixes[lock[-1].account],
                      l->n_locks - 1, lock[-1].token);
    } else if (l->n_locks < LEDGER_LOCKS_MAX) {
        lock->account = (uint32_t)prng_below(&client->prng, LOCK_ACCOUNTS);
        workload_send(client, "LOCK ACQUIRE %slock%u %d", account_prefixes[lock->account],
                      l->n_locks++, LOCK_TTL_MS);
    }
}

static void on_lock_reply(struct ledger *l, struct bytes reply)
{
    struct ledger_lock *lock = &l->locks[l->n_locks - 1];

    if (lock->is_release_sent)
        lock->released_before = l->next_write;
    else if (reply_read_int(reply, &lock->token))
        lock->acquired_before = l->next_write;
}

/* ---- the operator ---- */

/* The keyspace `scratch` is not checked. Its flushes make a standby use its journal. */
static void send_admin_command(struct workload_client *client)
{
    static const char *const commands[] = {
        "KEYSPACE FLUSH scratch",
        "KEYSPACE FLUSH scratch",
        "KEYSPACE FLUSH scratch",
        "KEYSPACE FLUSH scratch",
        "SET scratch:key 1",
        "SET scratch:key 1",
        "KEYSPACE CREATE scratch MODE raft SHARDS 1 ADOPT",
        "KEYSPACE CREATE new1 MODE raft SHARDS 2 ADOPT",
        "KEYSPACE CREATE new2 MODE raft SHARDS 1 ADOPT",
        "KEYSPACE ALTER own READ lease",
        "KEYSPACE ALTER own READ linearizable",
        "KEYSPACE DROP scratch",
        "KEYSPACE ALTER own SHARDS 2",
        "KEYSPACE ALTER own SHARDS 3",
    };
    const uint64_t n = sizeof commands / sizeof *commands, n_common = 6;
    const bool is_rare = prng_chance(&client->prng, 150);

    workload_send(client, "%s",
                  commands[is_rare ? prng_range(&client->prng, n_common, n - 1)
                                   : prng_below(&client->prng, n_common)]);
}

/* MODE multi has one replica, so that the accounts' lists have one order. */
static void send_mode_change(struct workload_client *client)
{
    static const char *const modes[] = {"raft REPLICAS 3", "primary ACK 1 READ lease REPLICAS 3",
                                        "paxos REPLICAS 3", "multi REPLICAS 1"};

    workload_send(client, "KEYSPACE ALTER z MODE %s SHARDS %u",
                  modes[prng_below(&client->prng, sizeof modes / sizeof *modes)],
                  (uint32_t)prng_range(&client->prng, 1, 2));
}

/* ---- the workload ---- */

static void send_request(struct workload_client *client)
{
    struct ledger *l = client->run->state;

    if (l->activity == LEDGER_PAUSED ||
        (l->activity != LEDGER_ALL && client->index == OPERATOR_CLIENT))
        return;
    if (client->index == OPERATOR_CLIENT && l->changes_modes && prng_chance(&client->prng, 60))
        send_mode_change(client);
    else if (client->index == OPERATOR_CLIENT)
        send_admin_command(client);
    else if (client->index == LOCK_CLIENT)
        send_lock_request(client, l);
    else if (l->next_write < LEDGER_WRITES_MAX)
        send_write(client, l);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    if (client->index < LOCK_CLIENT) on_write_reply(client, client->run->state, outcome, reply);
    if (client->index == LOCK_CLIENT && outcome == OUTCOME_OK)
        on_lock_reply(client->run->state, reply);
}

static void note_clock(struct workload_run *run, const struct machine *m)
{
    struct ledger *l = run->state;

    l->latest_clock_ms = max_i64(l->latest_clock_ms, m->process->server->wall.ms);
}

static void init(struct workload_run *run)
{
    struct ledger *l = run->state;

    l->world = run->world;
    l->next_write = 1;
}

static void init_leaderless(struct workload_run *run)
{
    init(run);
    ((struct ledger *)run->state)->is_leaderless = true;
}

static void init_with_modes(struct workload_run *run)
{
    init(run);
    ((struct ledger *)run->state)->changes_modes = true;
}

/* ERR is expected, because the operator does not know which keyspaces exist. */
#define LEDGER_WORKLOAD(init_function)                                                             \
    {.state_bytes = sizeof(struct ledger),                                                         \
     .init = init_function,                                                                        \
     .after_iteration = note_clock,                                                                \
     .send_request = send_request,                                                                 \
     .on_reply = on_reply,                                                                         \
     .pause_ms_max = 200,                                                                          \
     .owns_keyspace = true,                                                                        \
     .expected_error = "-ERR"}

const struct workload workload_ledger = LEDGER_WORKLOAD(init);
const struct workload workload_ledger_leaderless = LEDGER_WORKLOAD(init_leaderless);
const struct workload workload_ledger_with_modes = LEDGER_WORKLOAD(init_with_modes);
