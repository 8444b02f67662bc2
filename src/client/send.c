/* SPDX-License-Identifier: Apache-2.0 */
/* Sends each client's replies in order, and handles the results of the sends. */
#include "client/client.h"

#include "client/events.h"

/* Consecutive replies are joined into one send until the total would exceed this size. */
enum { SEND_JOIN_BYTES = 64 * 1024 };

static struct pending_reply *first_take(struct client *c)
{
    struct pending_reply *a = c->client_ctx.first_reply;

    c->client_ctx.first_reply = a->next;
    if (c->client_ctx.first_reply == NULL) c->client_ctx.last_reply = NULL;
    c->client_ctx.pending_reply_bytes -= a->counted_bytes;
    a->client_ctx = NULL;
    a->next = NULL;
    return a;
}

static bool is_ready(const struct pending_reply *a)
{
    return a != NULL && a->state == PENDING_REPLY_READY && !a->closes_connection;
}

bool client_must_hang_up(const struct client *c)
{
    return c->client_ctx.first_reply != NULL && c->client_ctx.first_reply->closes_connection;
}

/* Copies the part of a short reply that is sent by reference into the reply's own buffer,
 * unless the reply can be sent in one piece as it is. */
static void flatten(struct server *s, struct pending_reply *a)
{
    struct buf whole = buf_new(s->mem);

    if (pending_reply_len(a) > SEND_JOIN_BYTES || (a->bytes.len == 0 && !is_ready(a->next))) return;
    pending_reply_copy(a, &whole);
    external_section_release(&a->external);
    buf_free(&a->bytes);
    a->bytes = whole;
}

/* Appends the client's next ready replies to its oldest reply, so that one send carries
 * them all. The result has at most SEND_JOIN_BYTES. */
static void join(struct server *s, struct client *c)
{
    struct pending_reply *first = c->client_ctx.first_reply;

    if (UNLIKELY(first->external.block != NULL)) flatten(s, first);
    while (is_ready(first->next)) {
        struct pending_reply *a = first->next;
        if (pending_reply_len(first) + pending_reply_len(a) > SEND_JOIN_BYTES) break;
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
static struct bytes answer_run(const struct pending_reply *a)
{
    const struct external_section *far = &a->external;

    if (far->block == NULL)
        return (struct bytes){a->bytes.at + a->sent_bytes, a->bytes.len - a->sent_bytes};
    if (a->sent_bytes < far->insert_offset)
        return (struct bytes){a->bytes.at + a->sent_bytes, far->insert_offset - a->sent_bytes};
    const uint64_t in = a->sent_bytes - far->insert_offset;
    if (in < far->len)
        return (struct bytes){far->block->bytes.at + far->block_offset + in,
                              external_section_present_bytes(far) - in};
    const uint64_t at = a->sent_bytes - far->len;
    return (struct bytes){a->bytes.at + at, a->bytes.len - at};
}

void client_flush(struct server *s, struct client *c)
{
    if (c->send_busy) {
        if (UNLIKELY(c->pacing.awaiting_bytes > 0)) pacing_await_host(s, c);
        return;
    }
    while (is_ready(c->client_ctx.first_reply) &&
           c->client_ctx.first_reply->sent_bytes == pending_reply_len(c->client_ctx.first_reply))
        /* Drop replies that have no bytes to send, such as those that CLIENT REPLY
         * suppressed. */
        pending_reply_free(s, first_take(c));
    struct pending_reply *a = c->client_ctx.first_reply;
    const bool is_paced = c->client_ctx.subscriptions != NULL;
    if (!is_ready(a) || (UNLIKELY(is_paced) && !pacing_may_send(s, c))) return;

    if (!a->is_being_sent) join(s, c);
    const struct bytes run = answer_run(a);
    check(run.len > 0 || a->external.block != NULL);
    if (run.len == 0 && a->external.block->is_source_corrupt) {
        client_drop(s, c, "a stored value is corrupt, and a part of the reply was already sent");
        return;
    }
    if (run.len == 0) { /* A large value is still being read from disk. */
        client_schedule_parse(s, &c->client_ctx);
        return;
    }
    a->submitted_bytes = a->sent_bytes + run.len;
    struct server_action *send = server_add_action(s, SERVER_SEND);
    send->conn = c->client_ctx.conn;
    send->bytes = run;
    send->has_more = a->submitted_bytes < pending_reply_len(a) || is_ready(a->next);
    if (UNLIKELY(is_paced)) {
        pacing_sent(s, run.len, send->has_more);
        pacing_await_host(s, c);
    }
    /* Only a client's oldest reply is ever being sent (invariant C3 in client.h). */
    a->is_being_sent = true;
    c->send_busy = true;
}

static void sent(struct server *s, struct client *c, size_t taken)
{
    struct pending_reply *a = c->client_ctx.first_reply;

    check(a != NULL && a->is_being_sent);
    check(taken <= a->submitted_bytes - a->sent_bytes);
    if (UNLIKELY(c->pacing.awaiting_bytes > 0)) pacing_host_reported(s, c);
    a->sent_bytes += taken;
    c->active = s->now;
    /* The socket accepted only part of the bytes. The rest is sent when the socket is
     * writable again. */
    c->client_ctx.send_blocked = a->sent_bytes < a->submitted_bytes;
    c->buffers.stalled_checks = 0;
    if (c->client_ctx.send_blocked) return;

    c->send_busy = false;
    if (a->sent_bytes < pending_reply_len(a)) {
        client_schedule_flush(s, &c->client_ctx);
        return;
    }
    pending_reply_free(s, first_take(c));
    if (c->client_ctx.is_backpressured || c->closing || is_ready(c->client_ctx.first_reply) ||
        client_must_hang_up(c) || s->route->memory.total_bytes < s->route->memory.retry_below_bytes)
        client_schedule_flush(s, &c->client_ctx);
}

bool client_sent(struct server *s, struct conn_id conn, size_t taken)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return false;
    if (!c->send_busy) return true;
    s->stats.bytes_out += taken;
    if (c->client_ctx.is_disconnected) {
        c->send_busy = false;
        client_release(s, c);
    } else {
        sent(s, c, taken);
    }
    return true;
}

bool client_writable(struct server *s, struct conn_id conn)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return false;
    if (c->client_ctx.is_disconnected || !c->send_busy) return true;
    c->send_busy = c->client_ctx.send_blocked = false;
    client_schedule_flush(s, &c->client_ctx);
    return true;
}

void server_client_reads(struct server *s, struct conn_id conn)
{
    struct client *c = client_find(s, conn);

    if (c != NULL) c->buffers.stalled_checks = 0;
}
