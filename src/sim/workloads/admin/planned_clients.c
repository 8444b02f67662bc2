/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the clients and the rules PL1 to PL3 of planned_clients.h. */
#include "sim/workloads/admin/planned_clients.h"

#include <inttypes.h>

#include "base/text.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum role {
    /* Each of the first four roles pipelines commands to the keyspace of the same name, such as
     * "raft". */
    ROLE_RAFT = 0,
    ROLE_PRIMARY,
    ROLE_MULTI,
    ROLE_PAXOS,
    ROLE_TRANSACTIONS,
    ROLE_LOCK,
    ROLE_PUSH,
    ROLE_POP,
    ROLE_OTHER,
    ROLE_SUBSCRIBER,
    ROLE_END,
};

enum {
    MACHINES_MAX = 8,
    PIPELINE_MAX = 4,
    REPLIES_MAX = 3 * PIPELINE_MAX,
    /* The time within which an event must arrive after its write was acknowledged. */
    EVENT_LIMIT_MS = 3000,
    /* After a server has left or returned, clients send quickly for this long. */
    BURST_MS = 1000,
};

static const char *const keyspaces[] = {"raft", "primary", "multi", "paxos"};

/* A write or PUBLISH. Its number is the end of the key's name, or the message. */
struct tracked_write {
    uint64_t sent_ns, acknowledged_ns;
    uint32_t machine;
    uint32_t received_mask; /* A bit for each machine whose subscriber has the event. */
};

struct expected_reply {
    const char *prefix; /* The reply must begin with this text. */
    uint32_t write;     /* The number of the write that the reply acknowledges, or 0. */
};

struct planned_client {
    struct planned_clients *all;
    uint32_t machine;
    enum role role;
    struct sim_conn conn;
    struct prng prng;
    struct expected_reply expected[REPLIES_MAX];
    uint32_t n_expected, n_replies;
    int64_t token;          /* The fencing token of the lock that the client holds, or 0. */
    uint64_t subscribed_ns; /* When the subscriptions were confirmed, or 0. */
    bool has_sent;          /* The client has sent something on this connection. */
    /* The departing server has failed a request, so the later replies are unpredictable. */
    bool has_failed;
};

struct planned_clients {
    struct world *world;
    struct planned_client clients[MACHINES_MAX][ROLE_END];
    bool is_leaving[MACHINES_MAX];
    struct buf writes; /* An array of struct tracked_write, whose first element is unused. */
    struct buf text;   /* The commands that are being assembled. */
    uint64_t burst_until_ns;
    bool is_finishing; /* The clients send no more requests. */
    uint64_t replied_ns;
};

static uint32_t count_writes(const struct planned_clients *all)
{
    return (uint32_t)(all->writes.len / sizeof(struct tracked_write));
}

static struct tracked_write *write_at(const struct planned_clients *all, uint32_t number)
{
    check(number < count_writes(all));
    return (struct tracked_write *)(void *)all->writes.at + number;
}

/* ---- requests ---- */

static void expect_reply(struct planned_client *c, const char *prefix)
{
    check(c->n_expected < REPLIES_MAX);
    c->expected[c->n_expected++] = (struct expected_reply){.prefix = prefix};
}

/* Expects the reply to a new write, and returns the write's number. */
static uint32_t expect_write(struct planned_client *c, const char *prefix)
{
    const struct tracked_write write = {.sent_ns = c->all->world->time.now_ns,
                                        .machine = c->machine};
    const uint32_t number = count_writes(c->all);

    buf_put(&c->all->writes, &write, sizeof write);
    expect_reply(c, prefix);
    c->expected[c->n_expected - 1].write = number;
    return number;
}

/* The hash tag keeps the clients of MODE paxos from competing for a hash slot. */
static void put_pipeline(struct planned_client *c, struct buf *out)
{
    const char *keyspace = keyspaces[c->role];

    for (uint64_t n = prng_range(&c->prng, 1, PIPELINE_MAX); n > 0; n--) {
        const uint32_t number = expect_write(c, "+OK");
        buf_putf(out, "SET %s:{%u}#%u x\r\n", keyspace, c->machine, number);
        if (prng_chance(&c->prng, 500)) continue;
        buf_putf(out, "GET %s:{%u}#%u\r\n", keyspace, c->machine, number);
        expect_reply(c, "$1\r\nx");
    }
}

static void put_other_command(struct planned_client *c, struct buf *out)
{
    const char *keyspace = keyspaces[prng_below(&c->prng, ROLE_TRANSACTIONS)];

    /* Send DBSIZE to only one server, because that command refreshes the server's cached leader of
     * every shard. */
    switch (prng_below(&c->prng, c->machine == 0 ? 4 : 3)) {
    case 0: buf_putf(out, "PUBLISH plan #%u\r\n", expect_write(c, ":")); break;
    case 1:
        buf_putf(out, "SET %s:{w%u}#%u x\r\nWAIT 1 0\r\n", keyspace, c->machine,
                 expect_write(c, "+OK"));
        expect_reply(c, ":");
        break;
    case 2:
        buf_putf(out, "EVAL \"return redis.call('SET', KEYS[1], 1)\" 1 raft:#%u\r\n",
                 expect_write(c, "+OK"));
        break;
    default: buf_putf(out, "DBSIZE\r\n"); expect_reply(c, ":");
    }
}

static void put_role_request(struct planned_client *c, struct buf *out)
{
    /* In MODE multi, two clients could receive the same element. */
    const char *queue = keyspaces[c->machine == ROLE_MULTI ? 0 : c->machine % ROLE_TRANSACTIONS];

    switch (c->role) {
    case ROLE_RAFT:
    case ROLE_PRIMARY:
    case ROLE_MULTI:
    case ROLE_PAXOS: put_pipeline(c, out); break;
    case ROLE_TRANSACTIONS:
        buf_putf(out, "MSET raft:%u x second:#%u x\r\n", c->machine, expect_write(c, "+OK"));
        break;
    case ROLE_LOCK:
        if (c->token != 0)
            buf_putf(out, "LOCK RELEASE raft:lock %" PRId64 "\r\n", c->token);
        else
            buf_putf(out, "LOCK ACQUIRE raft:lock 2000 WAIT 100000\r\n");
        expect_reply(c, ":");
        break;
    case ROLE_PUSH:
        buf_putf(out, "RPUSH %s:{q%u} x\r\n", queue, c->machine);
        expect_reply(c, ":");
        break;
    case ROLE_POP:
        buf_putf(out, "BLPOP %s:{q%u} 1\r\n", queue, c->machine);
        expect_reply(c, "*");
        break;
    case ROLE_OTHER: put_other_command(c, out); break;
    case ROLE_SUBSCRIBER:
        if (c->has_sent) break;
        buf_putf(out, "CONFIG SET notify-keyspace-events E$\r\n"
                      "SUBSCRIBE plan __keyevent@0__:set\r\n");
        expect_reply(c, "+OK");
        expect_reply(c, "*3\r\n$9\r\nsubscribe");
        expect_reply(c, "*3\r\n$9\r\nsubscribe");
        break;
    case ROLE_END: check(false);
    }
}

static void send_request(struct planned_client *c)
{
    struct buf *text = &c->all->text;

    text->len = c->n_expected = c->n_replies = 0;
    put_role_request(c, text);
    if (text->len == 0) return;
    buf_put_u8(text, 0);
    world_log(c->all->world, "     planned client %d sends to s%u: %s", (int)c->role,
              c->machine + 1, (const char *)text->at);
    c->has_sent = true;
    sim_conn_send(&c->conn, (const char *)text->at);
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct planned_client *c = ctx;
    struct planned_clients *all = c->all;
    struct world *w = all->world;
    const struct process *p = w->machines[c->machine].process;
    /* A MODE paxos write should be pending whenever the shard's members change. */
    const bool is_bursting = w->time.now_ns < all->burst_until_ns || c->role == ROLE_PAXOS;

    (void)unused;
    (void)unused_too;
    if (all->is_finishing) return;
    c->conn.target = c->machine;
    if (p != NULL && p->is_ready && sim_conn_ensure_connected(&c->conn, false) &&
        c->n_replies == c->n_expected)
        send_request(c);
    timeline_schedule(&w->time,
                      w->time.now_ns + prng_range(&c->prng, 1, is_bursting ? 60 : 400) * NS_PER_MS,
                      on_tick, c, 0, 0);
}

/* ---- replies ---- */

/* Records a message that a subscriber has received. Ignores a message without '#', which concerns a
 * key of another workload. */
static void record_message(struct planned_client *c, struct bytes reply)
{
    const uint8_t *mark = memchr(reply.at, '#', reply.len);
    int64_t number;

    if (mark == NULL) return;
    const struct bytes digits = {mark + 1, (size_t)(reply.at + reply.len - mark) - 3};
    check(parse_i64(digits, &number));
    write_at(c->all, (uint32_t)number)->received_mask |= 1u << c->machine;
    c->all->world->report.marks[MARK_pubsub_messages]++;
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct planned_client *c = ctx;
    struct world *w = c->all->world;

    if (bytes_start_with(reply, "*3\r\n$7\r\nmessage")) {
        record_message(c, reply);
        return;
    }
    check(c->n_replies < c->n_expected);
    const struct expected_reply *expected = &c->expected[c->n_replies++];
    c->all->replied_ns = w->time.now_ns;
    if (!bytes_start_with(reply, expected->prefix)) {
        c->has_failed |= reply.at[0] == '-';
        if (EXEMPT(errors_at_leaving_server, c->all->is_leaving[c->machine] && c->has_failed))
            return;
        world_fail(w, "planned client %d of s%u received %.*s (%s)", (int)c->role, c->machine + 1,
                   (int)reply.len - 2, (const char *)reply.at, reply.at[0] == '-' ? "PL1" : "PL2");
    }
    if (expected->write != 0) write_at(c->all, expected->write)->acknowledged_ns = w->time.now_ns;
    if (c->role == ROLE_SUBSCRIBER && c->n_replies == c->n_expected &&
        !c->all->is_leaving[c->machine]) {
        world_log(w, "     the subscriber of s%u is confirmed", c->machine + 1);
        c->subscribed_ns = w->time.now_ns;
    }
    if (c->role != ROLE_LOCK) return;
    w->report.marks[MARK_locks_granted] += c->token == 0;
    c->token = c->token == 0 ? workload_parse_counter(reply) : 0;
}

static void on_disconnect(void *ctx)
{
    struct planned_client *c = ctx;

    if (c->has_sent && !EXEMPT(errors_at_leaving_server, c->all->is_leaving[c->machine]))
        world_fail(c->all->world, "planned client %d of s%u lost its connection (PL1)",
                   (int)c->role, c->machine + 1);
    c->has_failed = c->all->is_leaving[c->machine];
    c->n_replies = c->n_expected;
    c->has_sent = false;
}

/* Checks that the subscriber of a machine has missed no event (rule PL3). The subscription ends
 * now. */
static void check_no_missed_events(struct planned_clients *all, uint32_t machine)
{
    struct planned_client *c = &all->clients[machine][ROLE_SUBSCRIBER];
    struct world *w = all->world;

    for (uint32_t i = 1; c->subscribed_ns != 0 && i < count_writes(all); i++) {
        const struct tracked_write *write = write_at(all, i);
        if (write->sent_ns > c->subscribed_ns && write->acknowledged_ns != 0 &&
            write->acknowledged_ns + EVENT_LIMIT_MS * NS_PER_MS < w->time.now_ns &&
            (write->received_mask & 1u << machine) == 0)
            world_fail(w,
                       "the subscriber of s%u missed write #%u, which s%u acknowledged at "
                       "%.3f s (PL3)",
                       machine + 1, i, write->machine + 1, (double)write->acknowledged_ns / 1e9);
    }
    c->subscribed_ns = 0;
}

/* ---- the operator's calls ---- */

struct planned_clients *planned_clients_new(struct world *w)
{
    struct planned_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);

    check(w->plan->machines <= MACHINES_MAX);
    all->world = w;
    all->writes = buf_new(&w->mem);
    all->text = buf_new(&w->mem);
    buf_put(&all->writes, &(struct tracked_write){0}, sizeof(struct tracked_write));
    for (uint32_t i = 0; i < w->plan->machines * ROLE_END; i++) {
        struct planned_client *c = &all->clients[i / ROLE_END][i % ROLE_END];
        *c = (struct planned_client){.all = all,
                                     .machine = i / ROLE_END,
                                     .role = i % ROLE_END,
                                     .prng = prng_for_stream(w->seed, PRNG_CLIENTS + 2000 + i)};
        sim_conn_init(&c->conn, w, on_reply, on_disconnect, c);
        on_tick(c, 0, 0);
    }
    return all;
}

void planned_clients_on_server_leave(struct planned_clients *all, uint32_t machine)
{
    check_no_missed_events(all, machine);
    all->is_leaving[machine] = true;
    all->burst_until_ns = all->world->time.now_ns + BURST_MS * NS_PER_MS;
}

void planned_clients_on_server_return(struct planned_clients *all, uint32_t machine)
{
    for (uint32_t role = 0; role < ROLE_END; role++)
        sim_conn_disconnect(&all->clients[machine][role].conn);
    for (uint32_t role = 0; role < ROLE_END; role++)
        all->clients[machine][role].has_failed = false;
    all->is_leaving[machine] = false;
    all->burst_until_ns = all->world->time.now_ns + BURST_MS * NS_PER_MS;
}

bool planned_clients_finish(struct planned_clients *all)
{
    const struct world *w = all->world;

    all->is_finishing = true;
    for (uint32_t i = 0; i < w->plan->machines * ROLE_END; i++) {
        const struct planned_client *c = &all->clients[i / ROLE_END][i % ROLE_END];
        if (c->n_replies < c->n_expected) return false;
    }
    if (w->time.now_ns <= all->replied_ns + EVENT_LIMIT_MS * NS_PER_MS) return false;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        check_no_missed_events(all, i);
    return true;
}
