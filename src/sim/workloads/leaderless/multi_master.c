/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the MODE multi workload for strings and counters. See multi_master.h. */
#include "sim/workloads/leaderless/multi_master.h"

#include <inttypes.h>
#include <stdio.h>

#include "context/context.h"
#include "sim/exemption.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/sim_conn.h"

enum {
    /* Number of clients. Their node numbers in the simulated network start at
     * WORKLOAD_NODE. */
    CLIENTS = WORKLOAD_CLIENTS_MAX,
    N_HOT_KEYS = 4,
    /* Number of keys in use. Text keys and number keys alternate, and the first N_HOT_KEYS keys get
     * most requests. */
    N_ACTIVE_KEYS = 20,
    /* After this many requests for one key, the clients switch to a key with a new
     * name. */
    REQUESTS_PER_KEY = 40,
    /* Number of VGET contexts that are kept for later VSET and VDEL commands. */
    N_CONTEXTS = 6,
    /* Maximum length, in hex digits, of a stored causal context (the list of versions
     * that VGET returns). */
    CONTEXT_BYTES_MAX = 1000,
    EXEC_WRITES_MAX = 3,
};

struct vget_context {
    char key[24];
    char text[CONTEXT_BYTES_MAX + 1];
};

enum pending_request {
    REQUEST_NONE = 0,
    REQUEST_WRITES,
    REQUEST_GET,
    REQUEST_VGET,
    REQUEST_WAIT,
    REQUEST_TOKEN,
    REQUEST_RESUME
};

struct multi_client {
    struct multi_clients *all;
    uint32_t index;
    struct prng prng;
    struct sim_conn conn;
    enum pending_request request;
    uint32_t replies_left;
    char key[24]; /* The key of the pending read. */
    /* The pending request has `n_writes` writes. Their unique numbers from sites_invoke_op() are
     * consecutive and start at `first_write`. */
    uint32_t first_write, n_writes;
    uint32_t last_write; /* Number of the last acknowledged write on this connection, or 0. */
    struct oracle_vector session; /* The writes that this connection has seen. */
    /* Version vector of the writes that the connection had seen when the client received
     * `token` from SESSION TOKEN. */
    struct oracle_vector token_vector;
    /* The writes that the token covers: all that its replica had, also those of other clients. */
    struct oracle_vector token_coverage;
    /* The same, only for the tokens from a server whose disk was hung or failing. */
    struct oracle_vector unwritten_coverage;
    struct buf token; /* The session token, or empty if there is none. */
    bool is_resumed;
    bool is_lost; /* The session has received LOST. */
};

struct multi_clients {
    struct world *world;
    struct multi_client list[CLIENTS];
    uint32_t n_key_requests[N_ACTIVE_KEYS], generation[N_ACTIVE_KEYS];
    /* For each key in use, whether a client has already made the value large with a
     * SETRANGE at a high offset (SITE_OP_SETRANGE). */
    bool is_large[N_ACTIVE_KEYS];
    uint32_t n_ops;
    struct vget_context contexts[N_CONTEXTS];
    uint32_t n_contexts;
    bool is_sending;
    /* Every server has a replica for the whole run, so a request is forwarded only while
     * that replica is not ready. */
    bool all_have_replicas;
};

/* ---- keys ---- */

static bool is_number_key(uint32_t active_index)
{
    return active_index % 2 == 1;
}

static uint32_t draw_active_key(struct multi_client *c)
{
    return (uint32_t)prng_below(&c->prng, prng_chance(&c->prng, 600) ? N_HOT_KEYS : N_ACTIVE_KEYS);
}

static void use_key_name(struct multi_clients *m, uint32_t active_index, char out[24])
{
    if (m->n_key_requests[active_index]++ >= REQUESTS_PER_KEY) {
        m->n_key_requests[active_index] = 0;
        m->generation[active_index]++;
        m->is_large[active_index] = false;
    }
    snprintf(out, 24, "own:%c%" PRIu32 "-%" PRIu32, is_number_key(active_index) ? 'n' : 't',
             active_index, m->generation[active_index]);
}

/* ---- writes ---- */

/* Appends the command for the write `op`, whose number is `n`. */
static void put_write_command(struct buf *out, const struct site_op *op, uint32_t n,
                              const char *context)
{
    const bool number = op->key[4] == 'n';
    char value[24];

    snprintf(value, sizeof value, number ? "%" PRId64 : "%" PRId64 ".",
             number && op->kind == SITE_OP_SET ? n * SITE_SET_MULTIPLIER : (int64_t)n);
    switch (op->kind) {
    case SITE_OP_SET:
        if (op->has_context)
            buf_putf(out, "VSET %s %s %s\r\n", op->key, context, value);
        else if (op->expires_at_ms > 0)
            buf_putf(out, "SET %s %s PXAT %" PRId64 "\r\n", op->key, value, op->expires_at_ms);
        else
            buf_putf(out, "SET %s %s\r\n", op->key, value);
        break;
    case SITE_OP_APPEND: buf_putf(out, "APPEND %s %s\r\n", op->key, value); break;
    case SITE_OP_ADD: buf_putf(out, "INCRBY %s %s\r\n", op->key, value); break;
    case SITE_OP_REMOVE:
        if (op->has_context)
            buf_putf(out, "VDEL %s %s\r\n", op->key, context);
        else
            buf_putf(out, "DEL %s\r\n", op->key);
        break;
    case SITE_OP_EXPIRE:
        buf_putf(out, "PEXPIREAT %s %" PRId64 "\r\n", op->key, op->expires_at_ms);
        break;
    case SITE_OP_PERSIST: buf_putf(out, "PERSIST %s\r\n", op->key); break;
    case SITE_OP_SETRANGE:
        buf_putf(out, "SETRANGE %s %d .%s\r\n", op->key, SITE_SETRANGE_OFFSET, value);
        break;
    }
}

static int64_t draw_expiry_time(struct multi_client *c)
{
    return world_true_wall_time(c->all->world).ms + (int64_t)prng_range(&c->prng, 300, 12000);
}

static enum site_op_kind draw_op_kind(struct multi_client *c, bool number)
{
    const uint64_t roll = prng_below(&c->prng, 100);

    if (roll < 12) return SITE_OP_REMOVE;
    if (roll < 22) return SITE_OP_EXPIRE;
    if (roll < 26) return SITE_OP_PERSIST;
    if (number) return roll < 40 ? SITE_OP_SET : SITE_OP_ADD;
    return roll < 65 ? SITE_OP_SET : SITE_OP_APPEND;
}

/* Returns the machine that will execute the client's next write, or SITE_ANY_MACHINE. After a
 * restart, a replica waits for the cluster time, and its server forwards the writes of sessions. */
static uint32_t executing_machine(const struct multi_client *c)
{
    const struct shard *replica = sites_find_replica(c->all->world, c->conn.target);

    return c->all->all_have_replicas && replica != NULL && shard_is_ready_leader(replica)
               ? c->conn.target
               : SITE_ANY_MACHINE;
}

static void invoke_write(struct multi_client *c, struct buf *out, struct site_op *op,
                         const char *context)
{
    struct multi_clients *m = c->all;

    op->machine = executing_machine(c);
    if (!sites_can_identify_op(m->world, op)) op->kind = SITE_OP_SET;
    m->n_ops = sites_invoke_op(m->world, op);
    put_write_command(out, op, m->n_ops, context);
    c->n_writes++;
}

static void put_random_write(struct multi_client *c, struct buf *out, uint32_t active_index,
                             uint32_t exec)
{
    struct site_op op = {.kind = draw_op_kind(c, is_number_key(active_index)), .exec_id = exec};

    use_key_name(c->all, active_index, op.key);
    if (!is_number_key(active_index) && !c->all->is_large[active_index] &&
        (c->all->world->plan->traits & PLAN_LARGE_VALUES) != 0 && prng_chance(&c->prng, 100)) {
        c->all->is_large[active_index] = true;
        op.kind = SITE_OP_SETRANGE;
    }
    if (op.kind == SITE_OP_EXPIRE || (op.kind == SITE_OP_SET && prng_chance(&c->prng, 150)))
        op.expires_at_ms = draw_expiry_time(c);
    invoke_write(c, out, &op, NULL);
}

/* Appends a VSET or VDEL that replaces the versions from an earlier VGET, which may have
 * run long ago on another replica. */
static void put_write_with_context(struct multi_client *c, struct buf *out)
{
    struct multi_clients *m = c->all;
    const struct vget_context *r = &m->contexts[prng_below(&c->prng, m->n_contexts)];
    struct site_op op = {.kind = prng_chance(&c->prng, 250) ? SITE_OP_REMOVE : SITE_OP_SET};

    memcpy(op.key, r->key, sizeof op.key);
    sites_decode_context(m->world, bytes_of_str(r->text), &op);
    invoke_write(c, out, &op, r->text);
}

/* Appends to `out` a transaction (MULTI to EXEC) with several writes. Each write uses a
 * different key. The transaction becomes one log entry, in which the checker might not be
 * able to distinguish two writes to the same key. */
static void put_write_transaction(struct multi_client *c, struct buf *out)
{
    const uint32_t exec = c->all->n_ops + 1;
    const uint32_t from = draw_active_key(c),
                   n = (uint32_t)prng_range(&c->prng, 2, EXEC_WRITES_MAX);

    buf_putf(out, "MULTI\r\n");
    for (uint32_t i = 0; i < n; i++)
        put_random_write(c, out, (from + i) % N_ACTIVE_KEYS, exec);
    buf_putf(out, "EXEC\r\n");
    c->replies_left = n + 2;
}

static void put_write_request(struct multi_client *c, struct buf *out)
{
    c->request = REQUEST_WRITES;
    c->replies_left = 1;
    c->n_writes = 0;
    c->first_write = c->all->n_ops + 1;
    if (c->all->n_contexts > 0 && prng_chance(&c->prng, 200))
        put_write_with_context(c, out);
    else if (prng_chance(&c->prng, 150))
        put_write_transaction(c, out);
    else
        put_random_write(c, out, draw_active_key(c), 0);
}

/* ---- reads and sessions ---- */

static void put_read_request(struct multi_client *c, struct buf *out)
{
    const uint32_t active_index = draw_active_key(c);
    const bool context = !is_number_key(active_index) && prng_chance(&c->prng, 500);

    use_key_name(c->all, active_index, c->key);
    c->request = context ? REQUEST_VGET : REQUEST_GET;
    buf_putf(out, "%s %s\r\n", context ? "VGET" : "GET", c->key);
}

static void send_next_request(struct multi_client *c)
{
    struct buf out = buf_new(&c->all->world->mem);
    const uint64_t roll = prng_below(&c->prng, 100);

    c->replies_left = 1;
    if (c->token.len > 0 && !c->is_resumed) {
        c->request = REQUEST_RESUME;
        buf_putf(&out, "SESSION RESUME %.*s\r\n", (int)c->token.len, (const char *)c->token.at);
    } else if (roll < 6) {
        c->request = REQUEST_TOKEN;
        buf_putf(&out, "SESSION TOKEN\r\n");
    } else if (roll < 10 && c->last_write != 0) {
        c->request = REQUEST_WAIT;
        buf_putf(&out, "WAIT %" PRIu32 " 300\r\n", c->all->world->plan->machines - 1);
    } else if (roll < 35) {
        put_read_request(c, &out);
    } else {
        put_write_request(c, &out);
    }
    buf_put_u8(&out, 0);
    world_log(c->all->world, "     client %" PRIu32 " sends to s%" PRIu32 ": %.*s", c->index,
              c->conn.target + 1, (int)out.len - 3, (const char *)out.at);
    sim_conn_send(&c->conn, (const char *)out.at);
    buf_free(&out);
}

/* ---- replies ---- */

/* Returns the outcome that an error reply implies. Fails the run if the error is
 * unexpected. */
static enum site_op_outcome outcome_of_error(struct multi_client *c, struct bytes text)
{
    static const char *const not_applied_errors[] = {"NOLEADER ",  "NOQUORUM ", "FULL ",
                                                     "STALE ",     "LOADING ",  "TRYAGAIN ",
                                                     "CLOCKSKEW ", "EXECABORT "};

    if (bytes_start_with(text, "UNCERTAIN ")) return SITE_OP_UNKNOWN;
    if (bytes_start_with(text, "CORRUPT ") &&
        EXEMPT(corrupt_reply, flipped_byte_was_injected(c->all->world)))
        return SITE_OP_FAILED;
    if (bytes_start_with(text, "LOST ") &&
        (sites_session_has_lost_write(c->all->world, &c->session) ||
         sites_session_has_lost_write(c->all->world, &c->token_vector) ||
         sites_session_has_lost_write(c->all->world, &c->token_coverage) ||
         EXEMPT(token_from_failing_disk,
                sites_session_has_missing_write(c->all->world, &c->unwritten_coverage)))) {
        c->is_lost = true;
        return SITE_OP_FAILED;
    }
    /* Under CONFLICT merge, the test's Lua script concatenates concurrent values. The
     * resulting number may be too large for INCRBY, which then reports that the value is
     * not an integer. */
    if (bytes_start_with(text, error_by_code(ERROR_NOT_INT)->text) &&
        strstr(test_keyspace_policy(c->all->world), "merge") != NULL)
        return SITE_OP_FAILED;
    for (uint32_t i = 0; i < sizeof not_applied_errors / sizeof not_applied_errors[0]; i++)
        if (bytes_start_with(text, not_applied_errors[i])) return SITE_OP_FAILED;
    world_fail(c->all->world, "a client received an unexpected error: %.*s",
               (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
}

static void complete_writes(struct multi_client *c, const struct parsed_reply *reply)
{
    struct world *w = c->all->world;
    const struct parsed_part *p = &reply->parts[0];
    const bool exec = p->type == '*';

    for (uint32_t i = 0; i < c->n_writes; i++) {
        const struct parsed_part *part = exec ? p + 1 + i : p;
        enum site_op_outcome outcome = part->type == '-' ? outcome_of_error(c, part->text)
                                       : part->type == ':' && part->n == 0 ? SITE_OP_FAILED
                                                                           : SITE_OP_OK;
        sites_complete_op(w, c->first_write + i, outcome);
        if (outcome != SITE_OP_OK) continue;
        c->last_write = c->first_write + i;
        sites_session_add_op(w, &c->session, c->last_write);
    }
    c->n_writes = 0;
}

static void save_vget_context(struct multi_client *c, const struct parsed_reply *reply)
{
    struct multi_clients *m = c->all;
    const struct bytes text = reply->parts[1].text;

    for (uint32_t i = 3; i < reply->n_parts; i++)
        sites_session_add_read(m->world, &c->session, reply->parts[i].text);
    if (text.len > CONTEXT_BYTES_MAX) return;
    const uint32_t at = m->n_contexts < N_CONTEXTS ? m->n_contexts++
                                                   : (uint32_t)prng_below(&c->prng, N_CONTEXTS);
    memcpy(m->contexts[at].key, c->key, sizeof c->key);
    snprintf(m->contexts[at].text, CONTEXT_BYTES_MAX + 1, "%.*s", (int)text.len,
             (const char *)text.at);
}

/* Stores a session token, and often moves to the next server to resume the session
 * there. */
static bool has_failing_disk(const struct machine *m)
{
    return m->disk_stalled_until_ns > m->world->time.now_ns ||
           (m->process != NULL && m->process->server->wal_errno != 0);
}

static void save_session_token(struct multi_client *c, struct bytes text)
{
    c->token.len = 0;
    buf_put(&c->token, text.at, text.len);
    c->token_vector = c->session;
    sites_session_add_replica(c->all->world, &c->token_coverage, c->conn.target);
    if (has_failing_disk(&c->all->world->machines[c->conn.target]))
        sites_session_add_replica(c->all->world, &c->unwritten_coverage, c->conn.target);
    c->is_resumed = true;
    if (prng_chance(&c->prng, 400)) return;
    sim_conn_select_next_server(&c->conn);
    sim_conn_disconnect(&c->conn);
}

static void handle_reply(void *ctx, const struct parsed_reply *reply)
{
    struct multi_client *c = ctx;
    struct world *w = c->all->world;
    const struct parsed_part *p = &reply->parts[0];
    const enum pending_request request = c->request;

    if (request == REQUEST_NONE) world_fail(w, "a reply arrived without a request");
    if (--c->replies_left > 0) return;
    c->request = REQUEST_NONE;
    if (request == REQUEST_WRITES) {
        complete_writes(c, reply);
    } else if (p->type == '-') {
        (void)outcome_of_error(c, p->text);
        /* A resumed session gets errors until the replica has all of the session's
         * writes. Such a write may have been lost with a disk, so sometimes drop the
         * token and start a new session. */
        if (prng_chance(&c->prng, 300)) c->token.len = 0;
        return;
    }
    switch (request) {
    case REQUEST_GET: sites_session_add_read(w, &c->session, p->text); break;
    case REQUEST_VGET: save_vget_context(c, reply); break;
    case REQUEST_WAIT: sites_check_wait(w, c->last_write, c->conn.target, p->n); return;
    case REQUEST_TOKEN: save_session_token(c, p->text); return;
    case REQUEST_RESUME:
        c->session = c->token_vector;
        c->is_resumed = true;
        w->report.marks[MARK_sessions_resumed]++;
        return;
    case REQUEST_WRITES:
    case REQUEST_NONE: break;
    }
    /* A server whose replica is not ready forwards a write. */
    const uint32_t replica = request == REQUEST_WRITES
                                 ? sites_op_replica(w, c->first_write, c->conn.target)
                                 : c->conn.target;
    if (p->type != '-') sites_check_session(w, &c->session, replica, c->conn.sent_ns);
}

static void on_disconnect(void *ctx)
{
    struct multi_client *c = ctx;

    for (uint32_t i = 0; i < c->n_writes; i++)
        sites_complete_op(c->all->world, c->first_write + i, SITE_OP_UNKNOWN);
    c->n_writes = 0;
    c->last_write = 0;
    c->request = REQUEST_NONE;
    c->is_resumed = false;
    c->session = (struct oracle_vector){{0}};
}

/* ---- connections and timers ---- */

static void start_new_session(struct multi_client *c)
{
    c->is_lost = false;
    c->token.len = 0;
    c->token_vector = c->token_coverage = c->unwritten_coverage = (struct oracle_vector){{0}};
    sim_conn_disconnect(&c->conn);
}

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct multi_client *c = &w->multi_clients->list[index];

    (void)unused;
    if (c->is_lost) start_new_session(c);
    if (sim_conn_ensure_connected(&c->conn, c->request != REQUEST_NONE) &&
        c->request == REQUEST_NONE && w->multi_clients->is_sending)
        send_next_request(c);
    const uint64_t pause_ms_max = prng_chance(&c->prng, 700) ? 60 : 400;
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&c->prng, 2, pause_ms_max) * NS_PER_MS,
                      on_tick, w, index, 0);
}

/* Returns whether the fault can make a server forward writes although it has a replica. */
static bool can_cause_forwarding(enum fault_kind kind)
{
    return (kind >= FAULT_DISK_SLOW && kind <= FAULT_WAL_BITFLIP_LIVE) ||
           (kind >= FAULT_WAL_TRUNCATE && kind <= FAULT_ENGINE_ERROR) || kind == FAULT_LOST_DISK ||
           kind == FAULT_RESHARD || kind == FAULT_FIRST_START || kind == FAULT_SET_REPLICAS ||
           kind == FAULT_MEMBERSHIP || kind == FAULT_DRAIN_AND_RESTART ||
           kind == FAULT_DRAIN_AND_RETURN;
}

struct multi_clients *multi_clients_new(struct world *w)
{
    if ((w->plan->traits & PLAN_MULTI) == 0) return NULL;

    struct multi_clients *m = mem_alloc_zeroed(&w->mem, sizeof *m);
    m->world = w;
    m->all_have_replicas = w->plan->machines == 3 && !flipped_byte_is_planned(w->plan);
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (can_cause_forwarding(w->plan->faults[i].kind)) m->all_have_replicas = false;
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct multi_client *c = &m->list[i];
        c->all = m;
        c->index = i;
        c->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 400 + i);
        c->token = buf_new(&w->mem);
        c->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, c);
        c->conn.on_parsed_reply = handle_reply;
    }
    return m;
}

void multi_clients_begin(struct world *w)
{
    if (w->multi_clients == NULL) return;
    w->multi_clients->is_sending = true;
    for (uint32_t i = 0; i < CLIENTS; i++)
        on_tick(w, i, 0);
}

void multi_clients_finish(struct world *w)
{
    if (w->multi_clients != NULL) w->multi_clients->is_sending = false;
}

bool multi_clients_finished(struct world *w)
{
    for (uint32_t i = 0; w->multi_clients != NULL && i < CLIENTS; i++)
        if (w->multi_clients->list[i].request != REQUEST_NONE) return false;
    return true;
}
