/* SPDX-License-Identifier: Apache-2.0 */
/* Sends each client's replies in order, and handles the results of the sends. */
#include "client/client.h"

#include "client/events.h"

/* Consecutive replies are joined into one send until the total would exceed this size. */
enum { SEND_JOIN_BYTES = 64 * 1024 };

static struct pending_reply *first_take(struct client *c)
{
    struct pending_reply *a = c->client_ctx.answers;

    c->client_ctx.answers = a->next;
    if (c->client_ctx.answers == NULL) c->client_ctx.last_answer = NULL;
    c->client_ctx.owed_bytes -= a->counted;
    a->client_ctx = NULL;
    a->next = NULL;
    return a;
}

static bool is_ready(const struct pending_reply *a)
{
    return a != NULL && a->state == PENDING_REPLY_READY && !a->hangs_up;
}

bool client_must_hang_up(const struct client *c)
{
    return c->client_ctx.answers != NULL && c->client_ctx.answers->hangs_up;
}

/* Copies the part of a short reply that is sent by reference into the reply's own buffer,
 * unless the reply can be sent in one piece as it is. */
static void flatten(struct server *s, struct pending_reply *a)
{
    struct buf whole = buf_new(s->mem);

    if (answer_len(a) > SEND_JOIN_BYTES || (a->bytes.len == 0 && !is_ready(a->next))) return;
    pending_reply_copy(a, &whole);
    external_section_release(&a->far);
    buf_free(&a->bytes);
    a->bytes = whole;
}

/* Appends the client's next ready replies to its oldest reply, so that one send carries
 * them all. The result has at most SEND_JOIN_BYTES. */
static void join(struct server *s, struct client *c)
{
    struct pending_reply *first = c->client_ctx.answers;

    if (UNLIKELY(first->far.block != NULL)) flatten(s, first);
    while (is_ready(first->next)) {
        struct pending_reply *a = first->next;
        if (answer_len(first) + answer_len(a) > SEND_JOIN_BYTES) break;
        pending_reply_copy(a, &first->bytes);
        first->counted += a->counted;
        first->replies += a->replies;
        first->next = a->next;
        if (c->client_ctx.last_answer == a) c->client_ctx.last_answer = first;
        a->client_ctx = NULL;
        pending_reply_free(s, a);
    }
    if (client_memory_is_stale(first)) client_memory_charge(s, first);
}

/* Returns the next contiguous bytes of a reply that are available for sending. */
static struct bytes answer_run(const struct pending_reply *a)
{
    const struct external_section *far = &a->far;

    if (far->block == NULL) return (struct bytes){a->bytes.at + a->sent, a->bytes.len - a->sent};
    if (a->sent < far->insert_offset)
        return (struct bytes){a->bytes.at + a->sent, far->insert_offset - a->sent};
    const uint64_t in = a->sent - far->insert_offset;
    if (in < far->len)
        return (struct bytes){far->block->bytes.at + far->block_offset + in,
                              external_section_present_bytes(far) - in};
    const uint64_t at = a->sent - far->len;
    return (struct bytes){a->bytes.at + at, a->bytes.len - at};
}

void client_flush(struct server *s, struct client *c)
{
    if (c->send_busy) {
        if (UNLIKELY(c->pacing.awaiting_bytes > 0)) pacing_await_host(s, c);
        return;
    }
    while (is_ready(c->client_ctx.answers) &&
           c->client_ctx.answers->sent == answer_len(c->client_ctx.answers))
        /* Drop replies that have no bytes to send, such as those that CLIENT REPLY
         * suppressed. */
        pending_reply_free(s, first_take(c));
    struct pending_reply *a = c->client_ctx.answers;
    const bool is_paced = c->client_ctx.listeners != NULL;
    if (!is_ready(a) || (UNLIKELY(is_paced) && !pacing_may_send(s, c))) return;

    if (!a->in_flight) join(s, c);
    const struct bytes run = answer_run(a);
    check(run.len > 0 || a->far.block != NULL);
    if (run.len == 0 && a->far.block->is_source_corrupt) {
        client_drop(s, c, "a stored value is corrupt, and a part of the reply was already sent");
        return;
    }
    if (run.len == 0) { /* A large value is still being read from disk. */
        client_ctx_resume(s, &c->client_ctx);
        return;
    }
    a->given = a->sent + run.len;
    struct server_action *send = server_act(s, SERVER_SEND);
    send->conn = c->client_ctx.conn;
    send->bytes = run;
    send->more = a->given < answer_len(a) || is_ready(a->next);
    if (UNLIKELY(is_paced)) {
        pacing_sent(s, run.len, send->more);
        pacing_await_host(s, c);
    }
    /* Only a client's oldest reply is ever being sent (invariant C3 in client.h). */
    a->in_flight = true;
    c->send_busy = true;
}

static void sent(struct server *s, struct client *c, size_t taken)
{
    struct pending_reply *a = c->client_ctx.answers;

    check(a != NULL && a->in_flight);
    check(taken <= a->given - a->sent);
    if (UNLIKELY(c->pacing.awaiting_bytes > 0)) pacing_host_reported(s, c);
    a->sent += taken;
    c->active = s->now;
    /* The socket accepted only part of the bytes. The rest is sent when the socket is
     * writable again. */
    c->client_ctx.send_blocked = a->sent < a->given;
    c->buffers.stalled_checks = 0;
    if (c->client_ctx.send_blocked) return;

    c->send_busy = false;
    if (a->sent < answer_len(a)) {
        client_ctx_touch(s, &c->client_ctx);
        return;
    }
    pending_reply_free(s, first_take(c));
    if (c->client_ctx.choked || c->closing || is_ready(c->client_ctx.answers) ||
        client_must_hang_up(c) || s->route->memory.bytes < s->route->memory.retry_below)
        client_ctx_touch(s, &c->client_ctx);
}

bool client_sent(struct server *s, struct conn_id conn, size_t taken)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return false;
    if (!c->send_busy) return true;
    s->stats.bytes_out += taken;
    if (c->client_ctx.gone) {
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
    if (c->client_ctx.gone || !c->send_busy) return true;
    c->send_busy = c->client_ctx.send_blocked = false;
    client_ctx_touch(s, &c->client_ctx);
    return true;
}

void server_client_reads(struct server *s, struct conn_id conn)
{
    struct client *c = client_find(s, conn);

    if (c != NULL) c->buffers.stalled_checks = 0;
}
