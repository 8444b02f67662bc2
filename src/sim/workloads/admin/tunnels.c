/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and a checker for CLIENT TUNNEL (client/admin_tunnel.h).
 *
 * Each client connects to an admin socket, opens a tunnel to another server, and sends pipelines of
 * numbered ECHO commands. The client sometimes stops reading. It ends the connection with QUIT, or
 * by closing the socket at any moment. A client never times out.
 *
 *   TU1  A client receives a prefix of the correct replies, byte for byte.
 *   TU2  A tunnel does not hang: the client receives all replies or the end of the connection.
 *   TU3  After the faults, every client uses a new tunnel from its start to QUIT.
 *   TU4  When the clients have left, no server has a tunnel or the client of a tunnel. */
#include "client/client.h"
#include "peer/links.h"
#include "sim/workloads/workload.h"

enum {
    PIPELINE_MAX = 8,
    SMALL_BYTES_MAX = 200,
    MEDIUM_BYTES_MAX = 80000,
    LARGE_BYTES = 2200000, /* More than one chunk of a tunnel. Sent once per run. */
    STALL_MS_MAX = 1500,
};

struct tunnel_client {
    struct buf unsent, expected;
    uint32_t exit_machine;
    uint64_t n_commands, n_received_bytes; /* Both count from the start of the connection. */
    uint64_t send_at_ns, read_at_ns;
    bool has_requested_tunnel, has_sent_quit;
    bool began_after_faults;
    bool is_finished;
};

struct tunnel_clients {
    struct tunnel_client clients[WORKLOAD_CLIENTS];
    bool has_sent_large;
};

static struct tunnel_client *state_of(const struct workload_client *client)
{
    return &((struct tunnel_clients *)client->run->state)->clients[client->index];
}

/* ---- sending ---- */

static size_t choose_value_length(struct workload_client *client)
{
    struct tunnel_clients *all = client->run->state;

    if (!all->has_sent_large && prng_chance(&client->prng, 2)) {
        all->has_sent_large = true;
        return LARGE_BYTES;
    }
    return prng_below(&client->prng,
                      prng_chance(&client->prng, 30) ? MEDIUM_BYTES_MAX : SMALL_BYTES_MAX);
}

/* Queues an ECHO whose value depends on the client, the command's number and the offset. */
static void queue_echo(struct workload_client *client, struct tunnel_client *t)
{
    const size_t len = choose_value_length(client), start = t->expected.len;

    t->n_commands++;
    buf_putf(&t->expected, "$%zu\r\n", len);
    const size_t end = t->expected.len + len;
    while (t->expected.len < end)
        buf_putf(&t->expected, "client %u, command %20llu, offset %20zu;", client->index,
                 (unsigned long long)t->n_commands, t->expected.len - start);
    t->expected.len = end;
    buf_putf(&t->expected, "\r\n");
    buf_putf(&t->unsent, "*2\r\n$4\r\nECHO\r\n");
    buf_put(&t->unsent, t->expected.at + start, t->expected.len - start);
}

static void queue_pipeline(struct workload_client *client, struct tunnel_client *t)
{
    for (uint64_t n = prng_range(&client->prng, 1, PIPELINE_MAX); n > 0; n--)
        queue_echo(client, t);
    if (!client->run->is_finishing && !prng_chance(&client->prng, 50)) return;
    buf_putf(&t->unsent, "QUIT\r\n");
    buf_putf(&t->expected, "+OK\r\n");
    t->has_sent_quit = true;
}

static void queue_tunnel_request(struct workload_client *client, struct tunnel_client *t)
{
    const struct world *w = client->run->world;
    const uint32_t n = w->plan->machines;

    t->exit_machine = (client->conn.target + (uint32_t)prng_range(&client->prng, 1, n - 1)) % n;
    const char *address = w->machines[t->exit_machine].client_address;
    const char *colon = strchr(address, ':');
    buf_putf(&t->unsent, "CLIENT TUNNEL %.*s %s\r\n", (int)(colon - address), address, colon + 1);
    buf_putf(&t->expected, "+OK\r\n");
    t->has_requested_tunnel = true;
    t->began_after_faults = client->run->is_finishing;
}

/* Queues commands without regard to outstanding replies, unless very many bytes are outstanding. */
static void send_commands(struct workload_client *client, struct tunnel_client *t)
{
    struct world *w = client->run->world;

    if (w->time.now_ns >= t->send_at_ns && !t->has_sent_quit && t->expected.len < LARGE_BYTES) {
        if (!t->has_requested_tunnel) queue_tunnel_request(client, t);
        queue_pipeline(client, t);
        t->send_at_ns = w->time.now_ns + prng_below(&client->prng, 400 * NS_PER_MS);
    }
    if (t->unsent.len > 0)
        buf_remove_prefix(&t->unsent,
                          net_send(&w->net, client->conn.stream, 0, buf_bytes(&t->unsent)));
}

/* ---- receiving ---- */

static bool is_relayed(const struct world *w, uint32_t from, uint32_t to)
{
    const struct process *a = w->machines[from].process, *b = w->machines[to].process;

    return a != NULL && b != NULL &&
           links_relay_between(a->server, a->server->identity.server, b->server->identity.server)
                   .v != 0;
}

/* Checks and consumes the received bytes. Returns false if the server has refused the tunnel. */
static bool read_replies(struct workload_client *client, struct tunnel_client *t)
{
    struct world *w = client->run->world;
    const struct bytes in = buf_bytes(net_receive_buffer(client->conn.stream, 0));

    if (in.len == 0) return true;
    if (t->n_received_bytes == 0 && in.at[0] == '-') return false;
    if (in.len > t->expected.len || memcmp(in.at, t->expected.at, in.len) != 0)
        world_fail(w, "tunnel client %u received wrong bytes after %llu correct ones (TU1)",
                   client->index, (unsigned long long)t->n_received_bytes);
    if (is_relayed(w, client->conn.target, t->exit_machine))
        w->report.marks[MARK_tunnel_bytes_relayed] += in.len;
    t->n_received_bytes += in.len;
    buf_remove_prefix(&t->expected, in.len);
    net_consume_received(&w->net, client->conn.stream, 0, in.len);
    return true;
}

static void end_connection(struct workload_client *client, struct tunnel_client *t)
{
    t->unsent.len = t->expected.len = 0;
    *t = (struct tunnel_client){.unsent = t->unsent,
                                .expected = t->expected,
                                .send_at_ns = t->send_at_ns,
                                .is_finished = t->is_finished};
    sim_conn_select_next_server(&client->conn);
    sim_conn_disconnect(&client->conn);
}

static void on_closed_by_server(struct workload_client *client, struct tunnel_client *t)
{
    struct world *w = client->run->world;

    if (!t->has_requested_tunnel || !read_replies(client, t)) return;
    const bool is_complete = t->has_sent_quit && t->expected.len == 0;
    world_log(w, "     tunnel client %u: closed with %zu bytes outstanding", client->index,
              t->expected.len);
    w->report.marks[is_complete ? MARK_tunnels_completed : MARK_tunnels_broken]++;
    t->is_finished = is_complete && t->began_after_faults;
}

static void on_net_event(struct sim_conn *conn, enum input_kind kind)
{
    struct workload_client *client = conn->ctx;

    if (kind == INPUT_OPEN) conn->is_connected = true;
    if (kind == INPUT_CLOSED) on_closed_by_server(client, state_of(client));
    if (kind == INPUT_CLOSED || kind == INPUT_DIAL_FAILED) end_connection(client, state_of(client));
}

/* ---- the workload ---- */

static bool has_tunnel_state(const struct server *s)
{
    for (const struct client *c = s->client->first; c != NULL; c = c->next)
        if (c->is_tunnel_entry || c->client_ctx.is_tunnel_exit) return true;
    return s->client->tunnels != NULL || s->client->n_tunnels != 0;
}

static bool is_workload_done(const struct workload_run *run)
{
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (!state_of(&run->clients[i])->is_finished) return false;
    for (uint32_t i = 0; i < run->world->plan->machines; i++) {
        const struct process *p = run->world->machines[i].process;
        if (run->world->machines[i].is_removed) continue;
        if (p == NULL || has_tunnel_state(p->server)) return false;
    }
    return true;
}

static void step_client(struct workload_client *client)
{
    struct tunnel_client *t = state_of(client);
    struct world *w = client->run->world;
    const bool may_misbehave = !client->run->is_finishing;

    if (!client->conn.is_admin_socket) { /* Replace the framework's first connection. */
        t->unsent = t->expected = buf_new(&w->mem);
        client->conn.is_admin_socket = true;
        client->conn.on_net_event = on_net_event;
        end_connection(client, t);
    } else if (t->is_finished) {
        client->run->is_done = is_workload_done(client->run);
    } else if ((w->time.now_ns >= t->read_at_ns && !read_replies(client, t)) ||
               (may_misbehave && prng_below(&client->prng, 3000) == 0)) {
        end_connection(client, t);
    } else {
        if (may_misbehave && prng_chance(&client->prng, 1))
            t->read_at_ns = w->time.now_ns + prng_below(&client->prng, STALL_MS_MAX * NS_PER_MS);
        send_commands(client, t);
    }
}

const struct workload workload_tunnels = {
    .state_bytes = sizeof(struct tunnel_clients),
    .send_request = step_client,
    .is_open_loop = true,
    .feature_level = META_FEATURE_ADMIN_TUNNEL,
    .timeout_message = "a tunnel hangs, fails or remains after the faults (TU2, TU3, TU4)",
};
