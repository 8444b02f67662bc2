/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the requests of the streams workload and records their history. See streams.h. */
#include "sim/workloads/commands/streams.h"

#include "base/text.h"
#include "resp/reply.h"
#include "tree/tree.h"

enum {
    /* Index of the client that coordinates the test. This client creates the consumer
     * groups and makes the final reads, and never sends a blocking read. */
    COORDINATOR = WORKLOAD_CLIENTS - 1,
    N_RECENT_IDS = 8,
    /* Time allowed for clients blocked in XREADGROUP to wake after an XADD. The time is
     * long because a leader keeps the blocked clients of an unreachable server in its
     * wait queue for half this time. */
    WAKE_LIMIT_MS = 10000,
};

/* The requests that the coordinating client sends, in order. The client moves to the next request
 * after a success, but repeats each XREADGROUP until that read returns no entries. */
static const struct step {
    enum stream_op_kind kind;
    uint32_t group;
} coordinator_steps[] = {
    {STREAM_OP_CREATE, 0},
    {STREAM_OP_CREATE, 1},
    /* After the faults have ended, the next three requests repeat for as long as any
     * client is blocked in XREADGROUP. The two reads consume all undelivered entries of
     * both consumer groups. The XADD then adds an entry to wake the blocked clients. */
    {STREAM_OP_READ, 0},
    {STREAM_OP_READ, 1},
    {STREAM_OP_ADD, 0},
    /* The remaining requests fetch the final state of the consumer groups and the
     * stream. */
    {STREAM_OP_READ, 0},
    {STREAM_OP_READ, 1},
    {STREAM_OP_PENDING, 0},
    {STREAM_OP_PENDING, 1},
    {STREAM_OP_RANGE, 0},
};
enum { STEP_QUIET = 2, STEP_FINAL_READS = 5 };

struct consumer {
    uint32_t op_index; /* Index of the client's last operation in `stream_history.ops`. */
    uint32_t n_renames;
    /* Ids of the stream entries that the client has received and has yet to XACK. */
    uint64_t unacked_ids[ENTRIES_PER_READ];
    uint32_t n_unacked;
};

struct consumers {
    struct stream_history history;
    struct consumer list[WORKLOAD_CLIENTS];
    /* The stream ids that each consumer group delivered most recently. Unused elements
     * are 0. */
    uint64_t recent_ids[N_CONSUMER_GROUPS][N_RECENT_IDS];
    uint64_t newest_id; /* The highest id that an XADD has returned. */
    /* The highest stream id that had been added when the client that coordinates the test
     * last paused for WAKE_LIMIT_MS, or 0. The pause lets blocked readers wake. After the
     * pause, no reader may be blocked while an entry up to this id is undelivered. */
    uint64_t newest_id_at_pause;
    uint32_t step;
    /* The faults have ended, and the coordinating client has begun its final requests. */
    bool in_final_steps;
    /* The client that coordinates the test has already waited WAKE_LIMIT_MS for blocked
     * readers to wake, and so can send its next request without another pause. */
    bool has_paused;
};

static struct stream_op *current_op(const struct workload_client *client)
{
    const struct consumers *all = client->run->state;

    return (struct stream_op *)(void *)all->history.ops.at + all->list[client->index].op_index;
}

static void add_entry_ref(const struct workload_client *client, struct stream_entry_ref ref)
{
    struct consumers *all = client->run->state;
    struct stream_op *e = current_op(client);

    if (e->n_refs++ == 0) e->first_ref = (uint32_t)(all->history.entry_refs.len / sizeof ref);
    buf_put(&all->history.entry_refs, &ref, sizeof ref);
}

/* ---- requests ---- */

static const struct stream_op *invoke_op(struct workload_client *client, struct step step)
{
    struct consumers *all = client->run->state;
    struct consumer *c = &all->list[client->index];
    const struct stream_op e = {.kind = step.kind,
                                .group = step.group,
                                .consumer = c->n_renames * WORKLOAD_CLIENTS + client->index,
                                .invoked_ns = client->run->world->time.now_ns,
                                .completed_ns = NEVER_NS};

    c->op_index = (uint32_t)(all->history.ops.len / sizeof e);
    buf_put(&all->history.ops, &e, sizeof e);
    return current_op(client);
}

/* Sends the request that `step` describes, and records the request in the history. `id`
 * is the stream id for XACK, XDEL or XCLAIM. STREAM_OP_CLAIM with an `id` of 0 is sent as
 * XAUTOCLAIM. */
static void send_stream_op(struct workload_client *client, struct step step, uint64_t id)
{
    const struct consumers *all = client->run->state;
    const uint32_t g = step.group, name = invoke_op(client, step)->consumer;
    const uint32_t n = (uint32_t)prng_below(&client->prng, 400);
    struct stream_op *e = current_op(client);

    e->noack = stream_op_is_read(e) && g == 1 && prng_chance(&client->prng, 200);
    const char *noack = e->noack ? " NOACK" : "";
    switch (step.kind) {
    case STREAM_OP_CREATE:
        workload_send(client, "XGROUP CREATE own:events g%u 0 MKSTREAM", g);
        break;
    case STREAM_OP_ADD:
        workload_send(client, "XADD own:events * %u %0*d", all->list[client->index].op_index,
                      n % 23 == 0 ? TREE_EXTERNAL_BYTES_MIN : (int)n % 90, 0);
        break;
    case STREAM_OP_READ:
        workload_send(client, "XREADGROUP GROUP g%u %u COUNT %d%s STREAMS own:events >", g, name,
                      ENTRIES_PER_READ, noack);
        break;
    case STREAM_OP_BLOCKING_READ:
        client->may_block = n % 2 == 0;
        workload_send(client, "XREADGROUP GROUP g%u %u COUNT %d BLOCK %u%s STREAMS own:events >", g,
                      name, ENTRIES_PER_READ, client->may_block ? 0 : n, noack);
        break;
    case STREAM_OP_CLAIM:
        if (id != 0)
            workload_send(client, "XCLAIM own:events g%u %u 0 " ID_FORMAT, g, name, ID_PARTS(id));
        else
            workload_send(client, "XAUTOCLAIM own:events g%u %u %u 0 COUNT %d", g, name, 5 * n,
                          ENTRIES_PER_READ);
        break;
    case STREAM_OP_ACK:
        add_entry_ref(client, (struct stream_entry_ref){.id = id, .added_by = -1});
        workload_send(client, "XACK own:events g%u " ID_FORMAT, g, ID_PARTS(id));
        break;
    case STREAM_OP_DELETE:
        add_entry_ref(client, (struct stream_entry_ref){.id = id, .added_by = -1});
        workload_send(client, "XDEL own:events " ID_FORMAT, ID_PARTS(id));
        break;
    case STREAM_OP_PENDING: workload_send(client, "XPENDING own:events g%u - + 1000000", g); break;
    case STREAM_OP_RANGE: workload_send(client, "XRANGE own:events - +"); break;
    }
}

/* Sends a random request. Some XCLAIMs and XACKs deliberately name stream entries that
 * another consumer owns or has already acknowledged. */
static void send_random_op(struct workload_client *client)
{
    static const enum stream_op_kind kinds[] = {
        STREAM_OP_BLOCKING_READ, STREAM_OP_BLOCKING_READ, STREAM_OP_BLOCKING_READ,
        STREAM_OP_BLOCKING_READ, STREAM_OP_READ,          STREAM_OP_ADD,
        STREAM_OP_ADD,           STREAM_OP_CLAIM,         STREAM_OP_CLAIM,
        STREAM_OP_ACK,           STREAM_OP_PENDING,
    };
    struct consumers *all = client->run->state;
    struct consumer *c = &all->list[client->index];
    struct step step = {kinds[prng_below(&client->prng, sizeof kinds / sizeof *kinds)],
                        client->index % N_CONSUMER_GROUPS};
    uint64_t id = all->recent_ids[step.group][prng_below(&client->prng, N_RECENT_IDS)];

    if (c->n_unacked > 0 && prng_chance(&client->prng, 850)) {
        step.kind = STREAM_OP_ACK;
        id = c->unacked_ids[--c->n_unacked];
    }
    if (step.kind == STREAM_OP_ACK && id == 0) return;
    if (step.kind == STREAM_OP_ADD && id != 0 && prng_chance(&client->prng, 200)) {
        step.kind = STREAM_OP_DELETE;
        if (all->newest_id != 0 && prng_chance(&client->prng, 500)) id = all->newest_id;
    }
    if (step.kind == STREAM_OP_CLAIM && prng_chance(&client->prng, 500)) id = 0;
    if (step.kind == STREAM_OP_BLOCKING_READ && client->index == COORDINATOR)
        step.kind = STREAM_OP_ADD;
    send_stream_op(client, step, id);
}

/* Sends the coordinating client's next request from `coordinator_steps`. After the faults have
 * ended, this client repeatedly adds a stream entry and waits for blocked readers to wake. The
 * final reads begin once no reader is blocked. */
static void send_coordinator_step(struct workload_client *client)
{
    struct consumers *all = client->run->state;

    all->in_final_steps = all->step >= STEP_QUIET;
    if (all->step == STEP_FINAL_READS && workload_has_pending_requests(client->run))
        all->step = STEP_QUIET;
    if (all->step == STEP_QUIET && !all->has_paused && workload_has_pending_requests(client->run)) {
        all->has_paused = true;
        all->newest_id_at_pause = all->newest_id;
        client->next_ns = client->run->world->time.now_ns + WAKE_LIMIT_MS * NS_PER_MS;
        return;
    }
    all->has_paused = all->step == STEP_QUIET;
    send_stream_op(client, coordinator_steps[all->step], 0);
}

static void send_next_request(struct workload_client *client)
{
    const struct consumers *all = client->run->state;

    if (all->step >= STEP_QUIET && !client->run->is_finishing)
        send_random_op(client);
    else if (client->index == COORDINATOR)
        send_coordinator_step(client);
}

/* ---- replies ---- */

static int64_t read_header(struct cursor *in, char type)
{
    int64_t n;

    check(reply_read_header(in, type, &n));
    return n;
}

static struct bytes read_bulk(struct cursor *in)
{
    struct bytes text;

    check(reply_read_bulk(in, &text));
    return text;
}

static int64_t parse_number(struct bytes text)
{
    int64_t n;

    check(parse_i64(text, &n));
    return n;
}

static uint64_t read_entry_id(struct cursor *in)
{
    const struct bytes text = read_bulk(in);
    const uint8_t *dash = memchr(text.at, '-', text.len);

    check(dash != NULL);
    const size_t len = (size_t)(dash - text.at);
    const int64_t sequence = parse_number((struct bytes){dash + 1, text.len - len - 1});
    check(sequence < 1 << SEQUENCE_BITS);
    return (uint64_t)(parse_number((struct bytes){text.at, len}) << SEQUENCE_BITS | sequence);
}

/* Returns whether the server process at the other end of the client's connection is still running.
 * After a power cut, the connection can look open to the client although the process has ended. */
static bool is_server_process_alive(const struct workload_client *client)
{
    const struct net_end *end = &client->conn.stream->ends[1];
    const struct process *process = client->run->world->machines[end->node].process;

    return process != NULL && process->id == end->process_id;
}

static void check_no_blocked_readers(const struct workload_run *run, uint32_t group, uint64_t id)
{
    const struct consumers *all = run->state;

    for (const struct workload_client *client = run->clients; client < run->clients + COORDINATOR;
         client++)
        if (id <= all->newest_id_at_pause && client->may_block &&
            current_op(client)->group == group && is_server_process_alive(client))
            world_fail(run->world, "client %u stays blocked despite entry " ID_FORMAT " (G6)",
                       client->index, ID_PARTS(id));
}

static void record_entries(const struct workload_client *client, struct cursor *in)
{
    struct consumers *all = client->run->state;
    struct consumer *c = &all->list[client->index];
    const struct stream_op *e = current_op(client);

    for (int64_t n = read_header(in, '*'); n > 0; n--) {
        check(read_header(in, '*') == 2);
        const uint64_t id = read_entry_id(in);
        check(read_header(in, '*') == 2);
        add_entry_ref(client,
                      (struct stream_entry_ref){.id = id, .added_by = parse_number(read_bulk(in))});
        (void)read_bulk(in);
        if (e->kind == STREAM_OP_RANGE) continue;
        check(e->n_refs <= ENTRIES_PER_READ);
        c->unacked_ids[e->n_refs - 1] = id;
        c->n_unacked = e->n_refs;
        all->recent_ids[e->group][(e->first_ref + e->n_refs) % N_RECENT_IDS] = id;
        if (e->kind == STREAM_OP_READ && client->index == COORDINATOR)
            check_no_blocked_readers(client->run, e->group, id);
    }
}

static void record_pending_list(const struct workload_client *client, struct cursor *in)
{
    for (int64_t n = read_header(in, '*'); n > 0; n--) {
        check(read_header(in, '*') == 4);
        struct stream_entry_ref pending = {.id = read_entry_id(in), .added_by = -1};
        pending.owner = parse_number(read_bulk(in));
        (void)read_header(in, ':');
        pending.deliveries = read_header(in, ':');
        add_entry_ref(client, pending);
    }
}

static void record_reply(const struct workload_client *client, struct cursor in)
{
    struct consumers *all = client->run->state;
    struct stream_op *e = current_op(client);
    struct cursor after_cursor = in;
    struct bytes text;

    switch (e->kind) {
    case STREAM_OP_CREATE:
    case STREAM_OP_DELETE: break;
    case STREAM_OP_ADD: {
        const uint64_t id = read_entry_id(&in);
        add_entry_ref(client, (struct stream_entry_ref){
                                  .id = id, .added_by = all->list[client->index].op_index});
        if (id > all->newest_id) all->newest_id = id;
        break;
    }
    case STREAM_OP_READ:
    case STREAM_OP_BLOCKING_READ:
        if (read_header(&in, '*') < 0) break;
        check(read_header(&in, '*') == 2);
        (void)read_bulk(&in);
        record_entries(client, &in);
        break;
    case STREAM_OP_CLAIM: /* The reply to XAUTOCLAIM has a cursor before the entries. */
        if (read_header(&after_cursor, '*') == 3 && reply_read_bulk(&after_cursor, &text))
            in = after_cursor;
        record_entries(client, &in);
        break;
    case STREAM_OP_ACK: e->removed = read_header(&in, ':') == 1; break;
    case STREAM_OP_PENDING: record_pending_list(client, &in); break;
    case STREAM_OP_RANGE: record_entries(client, &in); break;
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct consumers *all = client->run->state;
    struct stream_op *e = current_op(client);
    struct world *w = client->run->world;

    e->outcome = outcome;
    all->list[client->index].n_renames += outcome == OUTCOME_UNKNOWN;
    if (e->kind == STREAM_OP_CREATE)
        all->step += outcome == OUTCOME_OK || bytes_start_with(reply, "-BUSYGROUP");
    if (outcome != OUTCOME_OK || e->kind == STREAM_OP_CREATE) return;
    e->completed_ns = w->time.now_ns;
    record_reply(client, cursor_of(reply));
    if (client->index != COORDINATOR || !all->in_final_steps) return;
    all->step += e->kind != STREAM_OP_READ || e->n_refs == 0;
    client->run->is_done = e->kind == STREAM_OP_RANGE;
    if (client->run->is_done) streams_check(w, &all->history);
}

static void init_workload(struct workload_run *run)
{
    struct consumers *all = run->state;

    all->history.ops = all->history.entry_refs = buf_new(&run->world->mem);
}

const struct workload workload_streams = {
    .state_bytes = sizeof(struct consumers),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 30,
    .timeout_message = "in the quiet period, a blocked stream reader does not wake (G6)",
};
