/* SPDX-License-Identifier: Apache-2.0 */
/* Implements CLIENT TUNNEL and both ends of a tunnel. See admin_tunnel.h. */
#include "client/admin_tunnel.h"

#include <stdio.h>

#include "base/mutation.h"
#include "base/text.h"
#include "client/events.h"
#include "peer/peer.h"

enum {
    TUNNELS_MAX = 1024,
    /* A whole reply to BACKUP NEXT usually fits into one chunk. */
    CHUNK_BYTES_MAX = 2 << 20,
    HEARTBEAT_MS = 1000,
    SILENCE_MS = 15000,
};

/* The host and the peer module count their connection ids from 1, so they never reach this one. */
#define EXIT_CONN_FIRST (UINT64_C(1) << 62)

enum tunnel_message_kind { TUNNEL_DATA = 1, TUNNEL_ACK, TUNNEL_CLOSE };

/* Identifies one end of a tunnel. */
struct tunnel_key {
    struct server_id peer; /* The server at the other end. */
    uint64_t id;
    bool is_entry;
};

struct admin_tunnel {
    struct tunnel_key key;
    struct conn_id client;
    struct conn_id peer_conn; /* If this connection is replaced, messages may have been lost. */
    /* The chunks to the other end: n_acked <= n_sent <= n_submitted <= n_acked + 1. */
    uint64_t n_submitted, n_sent, n_acked;
    struct buf output;
    size_t unacked_bytes;
    /* The chunks from the other end: n_reported <= n_delivered <= n_received <= n_reported + 1. */
    uint64_t n_received, n_delivered, n_reported;
    struct buf input;
    struct instant received_at, ack_sent_at;
    bool is_closed; /* The other end has closed the tunnel, or a chunk is missing. */
    struct admin_tunnel *next;
};

/* ---- opening and closing ---- */

static struct admin_tunnel *tunnel_new(struct server *s, struct tunnel_key key,
                                       struct conn_id client)
{
    struct admin_tunnel *t = mem_alloc(s->mem, sizeof *t);

    *t = (struct admin_tunnel){.key = key,
                               .client = client,
                               .peer_conn = peer_send_conn_id(s, key.peer),
                               .output = buf_new(s->mem),
                               .input = buf_new(s->mem),
                               .received_at = s->now,
                               .ack_sent_at = s->now,
                               .next = s->client->tunnels};
    s->client->tunnels = t;
    s->client->n_tunnels++;
    return t;
}

static void tunnel_free(struct server *s, struct admin_tunnel **link)
{
    struct admin_tunnel *t = *link;

    *link = t->next;
    s->client->n_tunnels--;
    buf_free(&t->output);
    buf_free(&t->input);
    mem_free(s->mem, t, sizeof *t);
}

void admin_tunnels_free(struct server *s)
{
    while (s->client->tunnels != NULL)
        tunnel_free(s, &s->client->tunnels);
}

/* Returns false if the peer connection cannot take the message now. */
static bool send_tunnel_message(struct server *s, struct tunnel_key key,
                                enum tunnel_message_kind kind, uint64_t number, struct bytes chunk)
{
    struct buf *body = peer_message_begin(s, key.peer, (struct group_id){META_GROUP},
                                          MESSAGE_ADMIN_TUNNEL);

    if (body == NULL) return false;
    buf_put_u8(body, (uint8_t)kind);
    buf_put_u8(body, key.is_entry);
    buf_put_u64(body, key.id);
    buf_put_u64(body, number);
    if (chunk.len > 0) buf_put(body, chunk.at, chunk.len);
    peer_message_end(s, key.peer);
    return true;
}

/* If this message is lost, the other end's next heartbeat causes another one. */
static void send_close(struct server *s, struct tunnel_key key)
{
    send_tunnel_message(s, key, TUNNEL_CLOSE, 0, BYTES_OF(""));
}

static void tunnel_close(struct server *s, struct admin_tunnel **link)
{
    const struct admin_tunnel *t = *link;
    struct client *c = client_find(s, t->client);

    send_close(s, t->key);
    if (!t->key.is_entry) {
        server_on_client_closed(s, t->client);
    } else if (c != NULL) {
        c->close_after_reply = true;
        client_schedule_flush(s, &c->client_ctx);
    }
    tunnel_free(s, link);
}

/* Returns the server with this client address, or 0. A replaced server can have the address of its
 * successor, so a reachable server takes precedence. */
static struct server_id find_server_by_address(const struct server *s, struct bytes host,
                                               int64_t port)
{
    struct server_id found = {0};

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        struct host_port at;
        admin_client_address(s, id, &at);
        if (at.port != port || !bytes_equal_nocase(host, at.host)) continue;
        if (id.v == s->identity.server.v || peer_is_reachable(s, id)) return id;
        found = id;
    }
    return found;
}

/* Returns the error for a tunnel to the other server `to`, or NULL if the tunnel can be opened. */
static const char *tunnel_refusal(const struct server *s, struct server_id to)
{
    if (to.v == 0) return "TRYAGAIN no server of this cluster has that client address";
    if (s->meta.cluster.feature_level < META_FEATURE_ADMIN_TUNNEL)
        return "ERR a tunnel needs feature level 5; upgrade all servers first";
    if (!peer_is_reachable(s, to)) return "TRYAGAIN that server is unreachable";
    if (s->client->n_tunnels >= TUNNELS_MAX) return "TRYAGAIN too many tunnels: at most 1024";
    return NULL;
}

void admin_tunnel_command(struct server *s, struct client *c, const struct bytes *args)
{
    int64_t port;

    if (!c->is_admin_socket || c->client_ctx.is_tunnel_exit) {
        client_reply_error(s, &c->client_ctx, "ERR CLIENT TUNNEL works only on the admin socket");
        return;
    }
    if (!parse_i64(args[3], &port)) {
        client_reply_error(s, &c->client_ctx, "ERR value is not an integer or out of range");
        return;
    }
    const struct server_id to = find_server_by_address(s, args[2], port);
    const bool is_self = to.v != 0 && to.v == s->identity.server.v;
    const char *refusal = is_self ? NULL : tunnel_refusal(s, to);
    if (refusal != NULL) {
        client_reply_error(s, &c->client_ctx, refusal);
        return;
    }
    client_reply_simple(s, &c->client_ctx, "OK");
    if (is_self) return;
    const struct tunnel_key key = {to, s->incarnation.v + c->client_ctx.id, true};
    tunnel_new(s, key, c->client_ctx.conn)->n_submitted = 1;
    c->is_tunnel_entry = true;
}

static struct admin_tunnel *open_exit(struct server *s, struct tunnel_key key)
{
    const struct conn_id conn = {EXIT_CONN_FIRST + s->client->next_client_id};
    char address[96];

    snprintf(address, sizeof address, "admin.sock@%.64s:0", meta_server_name(&s->meta, key.peer));
    server_on_client_open(s, conn, bytes_of_str(address), true);
    client_find(s, conn)->client_ctx.is_tunnel_exit = true;
    return tunnel_new(s, key, conn);
}

/* ---- receiving ---- */

static struct admin_tunnel *find_tunnel(const struct server *s, struct tunnel_key key)
{
    struct admin_tunnel *t = s->client->tunnels;

    while (t != NULL &&
           (t->key.peer.v != key.peer.v || t->key.id != key.id || t->key.is_entry != key.is_entry))
        t = t->next;
    return t;
}

static void on_chunk(struct admin_tunnel *t, uint64_t number, struct bytes chunk)
{
    if (number != t->n_received + 1 || t->n_delivered != t->n_received) {
        t->is_closed = true;
        return;
    }
    t->n_received = number;
    if (chunk.len > 0) buf_put(&t->input, chunk.at, chunk.len);
}

static void on_ack(struct server *s, struct admin_tunnel *t, uint64_t number)
{
    if (number != t->n_sent || number == t->n_acked) return;
    t->n_acked = number;
    if (t->key.is_entry) return;
    client_on_sent(s, t->client, t->unacked_bytes);
    /* The chunk may have been only a part of the client's output. */
    client_on_writable(s, t->client);
}

static bool on_tunnel_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    struct tunnel_key key = {.peer = message->from};
    uint8_t kind, is_from_entry;
    uint64_t number;

    if (!get_u8(&in, &kind) || !get_u8(&in, &is_from_entry) || !get_u64(&in, &key.id) ||
        !get_u64(&in, &number) || kind < TUNNEL_DATA || kind > TUNNEL_CLOSE || is_from_entry > 1 ||
        in.end - in.at > (kind == TUNNEL_DATA ? CHUNK_BYTES_MAX : 0))
        return false;
    key.is_entry = !is_from_entry;
    struct admin_tunnel *t = find_tunnel(s, key);
    if (t == NULL && is_from_entry && kind == TUNNEL_DATA && number == 1 &&
        s->client->n_tunnels < TUNNELS_MAX)
        t = open_exit(s, key);
    if (t == NULL) {
        if (kind != TUNNEL_CLOSE) send_close(s, key);
        return true;
    }
    t->received_at = s->now;
    if (kind == TUNNEL_DATA) on_chunk(t, number, (struct bytes){in.at, (size_t)(in.end - in.at)});
    if (kind == TUNNEL_ACK) on_ack(s, t, number);
    if (kind == TUNNEL_CLOSE) t->is_closed = true;
    return true;
}

void admin_tunnels_init(struct server *s)
{
    peers_register_handler(s, MESSAGE_ADMIN_TUNNEL, on_tunnel_message);
}

static bool can_deliver(const struct admin_tunnel *t, const struct client *c)
{
    return t->n_delivered < t->n_received &&
           (t->key.is_entry ? c->client_ctx.pending_reply_bytes < CHUNK_BYTES_MAX
                            : !c->is_read_paused);
}

static void deliver_chunk(struct server *s, struct admin_tunnel *t, struct client *c)
{
    if (t->key.is_entry && t->input.len > 0) {
        buf_put(immediate_reply_begin(&c->client_ctx).out, t->input.at, t->input.len);
        immediate_reply_end(s, &c->client_ctx);
    }
    for (size_t at = 0, len; !t->key.is_entry && at < t->input.len; at += len) {
        uint8_t *into = server_get_client_read_buffer(s, t->client, &len);
        if (len > t->input.len - at) len = t->input.len - at;
        memcpy(into, t->input.at + at, len);
        server_on_client_data(s, t->client, len);
    }
    buf_free(&t->input);
    t->n_delivered++;
}

static bool is_broken(const struct server *s, const struct admin_tunnel *t)
{
    const bool may_have_lost = peer_send_conn_id(s, t->key.peer).v != t->peer_conn.v &&
                               !IS_MUTANT(s->config.mutant, tunnel_ignores_loss);

    return t->is_closed || may_have_lost || s->now.ns > t->received_at.ns + SILENCE_MS * NS_PER_MS;
}

void admin_tunnels_deliver(struct server *s)
{
    for (struct admin_tunnel **link = &s->client->tunnels; *link != NULL;) {
        struct admin_tunnel *t = *link;
        struct client *c = client_find(s, t->client);
        if (c == NULL || is_broken(s, t)) {
            tunnel_close(s, link);
            continue;
        }
        if (can_deliver(t, c)) deliver_chunk(s, t, c);
        link = &t->next;
    }
}

/* ---- sending ---- */

/* Makes the start of `bytes` the next chunk, and returns the chunk's length. */
static size_t submit_chunk(struct admin_tunnel *t, struct bytes bytes)
{
    check(t->n_submitted == t->n_acked);
    t->unacked_bytes = bytes.len < CHUNK_BYTES_MAX ? bytes.len : CHUNK_BYTES_MAX;
    buf_put(&t->output, bytes.at, t->unacked_bytes);
    t->n_submitted++;
    return t->unacked_bytes;
}

void admin_tunnel_submit_output(struct server *s, const struct client *c, struct bytes output)
{
    for (struct admin_tunnel *t = s->client->tunnels; t != NULL; t = t->next)
        if (t->client.v == c->client_ctx.conn.v) submit_chunk(t, output);
}

/* Takes the input that the client at an entry has sent, which the entry never parses. */
static void submit_client_input(struct server *s, struct admin_tunnel *t, struct client *c)
{
    if (t->n_submitted != t->n_acked || c->input_offset == c->input.len) return;
    c->input_offset += submit_chunk(
        t, (struct bytes){c->input.at + c->input_offset, c->input.len - c->input_offset});
    if (c->input_offset == c->input.len) c->input.len = c->input_offset = 0;
    if (c->is_read_paused) client_schedule_flush(s, &c->client_ctx);
}

static void send_due_messages(struct server *s, struct admin_tunnel *t)
{
    if (t->n_sent < t->n_submitted) {
        if (!send_tunnel_message(s, t->key, TUNNEL_DATA, t->n_submitted, buf_bytes(&t->output)))
            return;
        t->n_sent++;
        buf_free(&t->output);
    }
    const bool is_ack_due = t->n_reported < t->n_delivered ||
                            s->now.ns >= t->ack_sent_at.ns + HEARTBEAT_MS * NS_PER_MS;
    if (!is_ack_due || !send_tunnel_message(s, t->key, TUNNEL_ACK, t->n_delivered, BYTES_OF("")))
        return;
    t->n_reported = t->n_delivered;
    t->ack_sent_at = s->now;
}

bool admin_tunnels_send(struct server *s)
{
    bool has_work = false;

    for (struct admin_tunnel *t = s->client->tunnels; t != NULL; t = t->next) {
        struct client *c = client_find(s, t->client);
        if (c != NULL && t->key.is_entry) submit_client_input(s, t, c);
        send_due_messages(s, t);
        has_work |= c == NULL || can_deliver(t, c) || c->client_ctx.needs_flush;
    }
    return has_work;
}
