/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the limit on client buffers (src/route/client_memory.h).
 * All clients use one server, which depending on the seed is the leader, a follower or
 * has no replica. Each client pipelines pairs of a large read and a write: an MGET of a
 * long value and the client's counter, and an INCR of that counter. The replies to one
 * pipeline exceed the limit. Before it reads them, a client may stall briefly or for
 * seconds.
 *
 *   SR1  A server's unsent replies, apart from those of its largest client, stay within
 *        the limit.
 *   SR2  A read that waited for memory does not see the client's later write.
 *   SR3  A server evicts no more clients than have stalled for seconds.
 *   SR4  When the clients have read everything, the servers count no large replies. */
#include "base/text.h"
#include "sim/checkers/client_buffers.h"
#include "sim/workloads/workload.h"
#include "sim/world/machine.h"

enum { VALUE_BYTES = 40000, PAIRS_MAX = 20, BRIEF_STALL_MS = 300, LONG_STALL_MS = 2500 };

struct slow_reader {
    /* Number of outstanding replies. If it is even, the next reply is that of a read. */
    uint32_t replies_left;
    int64_t last_read; /* The counter that the last read returned, or -1 if the read failed. */
    uint64_t stall_ends_ns, next_ns;
    bool is_on_common_server; /* The client has connected to the server that all clients use. */
    bool is_finished;         /* A pipeline has succeeded after the faults ended. */
};

struct slow_readers {
    enum { CREATING = 0, FILLING, READING } phase;
    struct slow_reader readers[WORKLOAD_CLIENTS];
    uint64_t n_long_stalls;
    uint64_t finished_ns; /* When the last client finished, or 0. */
};

/* ---- checks ---- */

static void check_client_buffers(struct workload_run *run, const struct server *s, bool at_end)
{
    const struct slow_readers *all = run->state;
    const uint64_t limit = run->world->plan->client_memory_bytes;
    uint64_t *marks = run->world->report.marks;
    const struct client_buffers_usage f = client_buffers_measure(s);

    marks[MARK_reply_memory_waits] += f.n_waiting;
    marks[MARK_replies_deferred] += s->stats.replies_deferred > 0;
    marks[MARK_clients_evicted] += s->stats.evicted_clients > 0;
    if (f.all_but_largest_bytes > limit)
        world_fail(run->world, "%s holds %llu bytes of replies besides its largest client's (SR1)",
                   s->identity.name, (unsigned long long)f.all_but_largest_bytes);
    if (s->stats.evicted_clients > all->n_long_stalls)
        world_fail(run->world, "%s has evicted a client that reads (SR3)", s->identity.name);
    if (at_end && f.reported_bytes >= VALUE_BYTES)
        world_fail(run->world, "%s still counts %llu bytes of client buffers (SR4)",
                   s->identity.name, (unsigned long long)f.reported_bytes);
}

static void check_all_client_buffers(struct workload_run *run, bool at_end)
{
    for (uint32_t i = 0; i < run->world->plan->machines; i++) {
        const struct process *p = run->world->machines[i].process;
        if (p != NULL && p->server != NULL) check_client_buffers(run, p->server, at_end);
    }
}

/* ---- clients ---- */

static void send_pipeline(struct workload_client *client, struct slow_readers *all)
{
    struct slow_reader *r = &all->readers[client->index];
    struct world *w = client->run->world;
    const uint32_t pairs = (uint32_t)prng_range(&client->prng, 1, PAIRS_MAX);
    struct buf text = buf_new(&w->mem);

    for (uint32_t i = 0; i < pairs; i++)
        buf_putf(&text, "%sMGET slow:{a}long slow:{a}%u\r\nINCR slow:{a}%u", i > 0 ? "\r\n" : "",
                 client->index, client->index);
    workload_send(client, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
    r->replies_left = 2 * pairs;
    if (client->run->is_finishing || prng_chance(&client->prng, 300)) return;
    const bool is_long = prng_chance(&client->prng, 400);
    all->n_long_stalls += is_long;
    r->stall_ends_ns = w->time.now_ns + (is_long ? LONG_STALL_MS : BRIEF_STALL_MS) * NS_PER_MS;
    client->conn.is_reading_paused = true;
}

static void send_setup_command(struct workload_client *client, const struct slow_readers *all)
{
    static const char *const policies[] = {"raft", "raft READ any", "raft READ lease", "paxos"};

    if (all->phase == CREATING)
        workload_send(client, "KEYSPACE CREATE slow MODE %s REPLICAS 3",
                      policies[client->run->world->seed / 4 % 4]);
    else
        workload_send(client, "SETRANGE slow:{a}long %d x", VALUE_BYTES - 1);
}

static void send_next_request(struct workload_client *client)
{
    struct slow_readers *all = client->run->state;
    struct slow_reader *r = &all->readers[client->index];
    const struct world *w = client->run->world;
    bool done = true;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        done &= all->readers[i].is_finished;
    if (done && all->finished_ns == 0) all->finished_ns = w->time.now_ns;
    /* Wait before the final check, because a server may still hold a reply, or reserved buffer
     * space, for a request in transit. */
    done = done && w->time.now_ns >= all->finished_ns + NS_PER_SEC + 4 * distance_rtt_ns(w);
    check_all_client_buffers(client->run, done);
    client->run->is_done = done;
    if (client->conn.is_reading_paused && w->time.now_ns >= r->stall_ends_ns)
        sim_conn_resume_reading(&client->conn);
    if (client->is_waiting || !client->conn.is_connected || r->is_finished ||
        w->time.now_ns < r->next_ns)
        return;
    if (!r->is_on_common_server) {
        r->is_on_common_server = true;
        client->conn.target = (uint32_t)(w->seed % w->plan->machines);
        sim_conn_disconnect(&client->conn);
    } else if (all->phase == READING) {
        send_pipeline(client, all);
    } else if (client->index == 0) {
        send_setup_command(client, all);
    }
}

/* Returns the counter in the reply to an MGET. */
static int64_t parse_mget_counter(struct workload_client *client, struct bytes reply)
{
    struct parsed_reply parsed;
    int64_t counter = 0;

    check(parse_reply(reply, &parsed) == PARSED_COMPLETE);
    /* With READ any, a replica may not have the value yet. */
    if (parsed.parts[1].text.len != VALUE_BYTES && !bytes_start_with(reply, "*2\r\n$-1"))
        world_fail(client->run->world, "the long value has %zu bytes", parsed.parts[1].text.len);
    return parse_i64(parsed.parts[2].text, &counter) ? counter : 0;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct slow_readers *all = client->run->state;
    struct slow_reader *r = &all->readers[client->index];
    int64_t counter;

    r->next_ns = client->run->world->time.now_ns + prng_below(&client->prng, 100 * NS_PER_MS);
    if (all->phase != READING) {
        if (outcome == OUTCOME_OK) all->phase++;
        return;
    }
    if (r->replies_left-- % 2 == 0) {
        r->last_read = outcome == OUTCOME_OK ? parse_mget_counter(client, reply) : -1;
    } else if (outcome == OUTCOME_OK) {
        check(parse_i64((struct bytes){reply.at + 1, reply.len - 3}, &counter));
        if (r->last_read >= counter)
            world_fail(client->run->world, "a read returned %lld, and the next INCR %lld (SR2)",
                       (long long)r->last_read, (long long)counter);
        r->is_finished = client->run->is_finishing && r->replies_left == 0;
    }
    client->is_waiting = r->replies_left > 0 && reply.len > 0;
}

const struct workload workload_slow_readers = {
    .state_bytes = sizeof(struct slow_readers),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .is_open_loop = true,
    .timeout_message = "a client that reads its replies does not get them all",
};
