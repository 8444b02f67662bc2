/* SPDX-License-Identifier: Apache-2.0 */
/* Sends each client's replies in order, and handles the results of the sends. */
#include "client/client.h"

#include "client/admin_tunnel.h"
#include "client/events.h"

/* Consecutive replies are joined into one send until the total would exceed this size. */
enum { COALESCE_BYTES_MAX = 64 * 1024 };

static struct pending_reply *pop_first_reply(struct client *c)
{
    struct pending_reply *a = c->client_ctx.first_reply;

    c->client_ctx.first_reply = a->next;
    if (c->client_ctx.first_reply == NULL) c->client_ctx.last_reply = NULL;
    c->client_ctx.pending_reply_bytes -= a->counted_bytes;
    a->client_ctx = NULL;
    a->next = NULL;
    return a;
}

static bool is_reply_sendable(const struct pending_reply *a)
{
    return a != NULL && a->state == PENDING_REPLY_READY && !a->closes_connection;
}

bool client_must_close_on_outage(const struct client *c)
{
    return c->client_ctx.first_reply != NULL && c->client_ctx.first_reply->closes_connection;
}

/* If a short reply refers to a value outside its own buffer, copies the value into that buffer,
 * unless the reply can already be sent in one piece. */
static void inline_external_value(struct server *s, struct pending_reply *a)
{
    struct buf flat = buf_new(s->mem);

    if (pending_reply_len(a) > COALESCE_BYTES_MAX ||
        (a->bytes.len == 0 && !is_reply_sendable(a->next)))
        return;
    pending_reply_copy(a, &flat);
    external_section_release(&a->external);
    buf_free(&a->bytes);
    a->bytes = flat;
}

/* Appends the client's next ready replies to its oldest reply, so that one send carries
 * them all. The result has at most COALESCE_BYTES_MAX. */
static void coalesce_replies(struct server *s, struct client *c)
{
    struct pending_reply *first = c->client_ctx.first_reply;

    if (UNLIKELY(first->external.block != NULL)) inline_external_value(s, first);
    while (is_reply_sendable(first->next)) {
        struct pending_reply *a = first->next;
        if (pending_reply_len(first) + pending_reply_len(a) > COALESCE_BYTES_MAX) break;
        pending_reply_copy(a, &first->bytes);
        first->counted_bytes += a->counted_bytes;
        first->n_replies += a->n_replies;
        first->next = a->next;
        if (c->client_ctx.last_reply == a) c->client_ctx.last_reply = first;
        a->client_ctx = NULL;
        pending_reply_free(s, a);
    }
    if (client_memory_needs_recount(first)) client_memory_charge_reply(s, first);
}

/* Returns the next contiguous bytes of a reply that are available for sending. */
static struct bytes next_sendable_bytes(const struct pending_reply *a)
{
    const struct external_section *external = &a->external;

    if (external->block == NULL)
        return (struct bytes){a->bytes.at + a->sent_bytes, a->bytes.len - a->sent_bytes};
    if (a->sent_bytes < external->insert_offset)
        return (struct bytes){a->bytes.at + a->sent_bytes, external->insert_offset - a->sent_bytes};
    const uint64_t in = a->sent_bytes - external->insert_offset;
    if (in < external->len)
        return (struct bytes){external->block->bytes.at + external->block_offset + in,
                              external_section_present_bytes(external) - in};
    const uint64_t at = a->sent_bytes - external->len;
    return (struct bytes){a->bytes.at + at, a->bytes.len - at};
}

void client_send_replies(struct server *s, struct client *c)
{
    if (c->is_sending) {
        if (UNLIKELY(c->pacing.awaiting_bytes > 0)) pacing_await_send_result(s, c);
        return;
    }
    while (is_reply_sendable(c->client_ctx.first_reply) &&
           c->client_ctx.first_reply->sent_bytes == pending_reply_len(c->client_ctx.first_reply))
        /* Drop replies that have no bytes to send, such as those that CLIENT REPLY
         * suppressed. */
        pending_reply_free(s, pop_first_reply(c));
    struct pending_reply *a = c->client_ctx.first_reply;
    const bool is_paced = c->client_ctx.subscriptions != NULL;
    if (!is_reply_sendable(a) || (UNLIKELY(is_paced) && !pacing_may_send(s, c))) return;

    if (!a->is_being_sent) coalesce_replies(s, c);
    const struct bytes chunk = next_sendable_bytes(a);
    check(chunk.len > 0 || a->external.block != NULL);
    if (chunk.len == 0 && a->external.block->is_source_corrupt) {
        client_close_async(s, c,
                           "a stored value is corrupt, and a part of the reply was already sent");
        return;
    }
    if (chunk.len == 0) { /* A large value is still being read from disk. */
        client_schedule_parse(s, &c->client_ctx);
        return;
    }
    a->submitted_bytes = a->sent_bytes + chunk.len;
    const bool has_more = a->submitted_bytes < pending_reply_len(a) || is_reply_sendable(a->next);
    if (UNLIKELY(c->client_ctx.is_tunnel_exit)) {
        admin_tunnel_submit_output(s, c, chunk);
    } else {
        struct server_action *send = server_add_action(s, SERVER_SEND);
        send->conn = c->client_ctx.conn;
        send->bytes = chunk;
        send->has_more = has_more;
    }
    if (UNLIKELY(is_paced)) {
        pacing_charge_send(s, chunk.len, has_more);
        pacing_await_send_result(s, c);
    }
    /* Only a client's oldest reply is ever being sent (invariant C3 in client.h). */
    a->is_being_sent = true;
    c->is_sending = true;
}

static void handle_send_result(struct server *s, struct client *c, size_t sent_bytes)
{
    struct pending_reply *a = c->client_ctx.first_reply;

    check(a != NULL && a->is_being_sent);
    check(sent_bytes <= a->submitted_bytes - a->sent_bytes);
    if (UNLIKELY(c->pacing.awaiting_bytes > 0)) pacing_on_send_result(s, c);
    a->sent_bytes += sent_bytes;
    c->last_active_at = s->now;
    /* The socket accepted only part of the bytes. The rest is sent when the socket is
     * writable again. */
    c->client_ctx.send_blocked = a->sent_bytes < a->submitted_bytes;
    c->buffers.stalled_checks = 0;
    if (c->client_ctx.send_blocked) return;

    c->is_sending = false;
    if (a->sent_bytes < pending_reply_len(a)) {
        client_schedule_flush(s, &c->client_ctx);
        return;
    }
    pending_reply_free(s, pop_first_reply(c));
    if (c->client_ctx.is_backpressured || c->close_after_reply ||
        is_reply_sendable(c->client_ctx.first_reply) || client_must_close_on_outage(c) ||
        s->route->memory.total_bytes < s->route->memory.retry_below_bytes)
        client_schedule_flush(s, &c->client_ctx);
}

bool client_on_sent(struct server *s, struct conn_id conn, size_t sent_bytes)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return false;
    if (!c->is_sending) return true;
    s->stats.bytes_out += sent_bytes;
    if (c->client_ctx.is_disconnected) {
        c->is_sending = false;
        client_free_if_unused(s, c);
    } else {
        handle_send_result(s, c, sent_bytes);
    }
    return true;
}

bool client_on_writable(struct server *s, struct conn_id conn)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return false;
    if (c->client_ctx.is_disconnected || !c->is_sending) return true;
    c->is_sending = c->client_ctx.send_blocked = false;
    client_schedule_flush(s, &c->client_ctx);
    return true;
}

void server_on_client_read_progress(struct server *s, struct conn_id conn)
{
    struct client *c = client_find(s, conn);

    if (c != NULL) c->buffers.stalled_checks = 0;
}
