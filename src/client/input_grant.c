/* SPDX-License-Identifier: Apache-2.0 */
/* Grants memory for large client input, oldest client first. input_grant.h defines the terms and
 * the rules I1 to I5. */
#include "client/input_grant.h"

#include "base/minmax.h"
#include "client/client.h"
#include "route/request/throttle.h"

enum {
    /* A client that sends nothing for this long loses its priority (its turn) for memory grants. */
    STALLED_MS = 1000,
    DISCONNECT_AFTER_MS = 10000,
    /* A command is copied once before its input buffer is freed, to be logged or
     * forwarded. */
    COMMAND_COPIES = 2,
    BUFFER_RETAINED_BYTES_MAX = 64 << 10,
};

/* Returns whether the client's input may add data. A script counts as adding data. */
static bool input_may_add_data(const struct client *c)
{
    const struct bytes name = resp_partial_command_name(
        &c->parser, (struct bytes){c->input.at + c->input_offset, c->input.len - c->input_offset});
    const struct command *container;
    const struct command *command = name.len > 0 ? command_find(&name, 1, &container) : NULL;

    return c->queue_grows ||
           (command != NULL && ((command->flags & CF_DENYOOM) != 0 || command_is_script(command)));
}

static void set_waiting_for_grant(struct server *s, struct client *c, bool waits)
{
    if (waits == c->input_grant.is_waiting) return;
    c->input_grant.is_waiting = waits;
    s->client->input_grants.n_waiting += waits ? 1 : (uint32_t)-1;
    if (s->client->input_grants.n_waiting == 0) s->route->throttle.wanted_bytes = 0;
    client_schedule_flush(s, &c->client_ctx);
}

/* Returns the size of the next grant. Grants grow geometrically, so that a command with
 * many arguments waits only a few times. */
static uint64_t next_grant_bytes(const struct input_grant *t)
{
    return max_u64(t->input_bytes, t->granted_bytes + t->granted_bytes / 2);
}

static void grant_input_memory(struct server *s, struct client *c, uint64_t shared)
{
    s->client->input_grants.shared_bytes += shared - c->input_grant.shared_bytes;
    c->input_grant.granted_bytes = next_grant_bytes(&c->input_grant);
    c->input_grant.shared_bytes = shared;
    c->input_grant.last_progress_at = s->now;
    set_waiting_for_grant(s, c, false);
}

/* Grants the client memory from the budget that all clients share (I1 in input_grant.h), and
 * returns true if memory allows that. Reads and deletes may exceed that budget, so that writers
 * cannot delay them. */
static bool try_shared_grant(struct server *s, struct client *c)
{
    const uint64_t bytes = next_grant_bytes(&c->input_grant);
    const uint64_t total = s->client->input_grants.shared_bytes - c->input_grant.shared_bytes +
                           bytes;

    if (c->input_grant.may_add_data
            ? total > throttle_limit_fraction(s, 4) || s->route->throttle.wanted_bytes > 0 ||
                  throttle_delays_input(s, COMMAND_COPIES * total)
            : total > 3 * throttle_limit_fraction(s, 8))
        return false;
    grant_input_memory(s, c, bytes);
    return true;
}

/* Returns whether the client's command has arrived completely but has not started. */
static bool has_complete_command(const struct client *c)
{
    return c->next_command_bytes > 0 && c->input.len - c->input_offset >= c->next_command_bytes;
}

/* Grants memory to the oldest client, which has priority (I2 in input_grant.h), if memory allows
 * that. `stalled` is an older client that has stopped sending, or NULL. `after_complete` is true if
 * an older client's complete command is waiting to start (I5). */
static void try_grant_to_oldest(struct server *s, struct client *c, struct client *stalled,
                                bool after_complete)
{
    const uint64_t bytes = next_grant_bytes(&c->input_grant),
                   more = bytes - c->input_grant.granted_bytes;

    if (after_complete && !mem_has_space(s->mem, COMMAND_COPIES * bytes)) return;
    if (throttle_delays_input(s, bytes + more)) {
        s->route->throttle.wanted_bytes = bytes + more;
    } else if (stalled == NULL || mem_has_space(s->mem, more)) {
        grant_input_memory(s, c, 0);
    } else if (s->now.ns >
               stalled->input_grant.last_progress_at.ns + DISCONNECT_AFTER_MS * NS_PER_MS) {
        client_close_async(s, stalled,
                           "it stopped in the middle of a large command or transaction, and "
                           "other clients need the memory");
    }
}

void input_grants_on_iteration(struct server *s)
{
    struct client *stalled = NULL;
    bool has_turn = true, after_complete = false;

    if (s->client->input_grants.n_waiting == 0) return;
    s->route->throttle.wanted_bytes = 0;
    for (struct dlist_link *at = s->client->input_grants.clients.first; at != NULL; at = at->next) {
        struct client *c = CONTAINER_OF(at, struct client, input_grant.link);
        if (has_complete_command(c)) {
            after_complete = true;
            continue;
        }
        if (!c->input_grant.is_waiting &&
            s->now.ns > c->input_grant.last_progress_at.ns + STALLED_MS * NS_PER_MS) {
            /* A client does not count as stalled if the server has stopped reading from it. */
            if (client_awaits_input(c) &&
                (stalled == NULL ||
                 c->input_grant.granted_bytes > stalled->input_grant.granted_bytes))
                stalled = c;
            continue;
        }
        if (c->input_grant.is_waiting && !try_shared_grant(s, c) && has_turn)
            try_grant_to_oldest(s, c, stalled, after_complete);
        has_turn = false;
    }
}

void input_grant_release(struct server *s, struct client *c)
{
    if (c->input_grant.input_bytes == 0) return;
    set_waiting_for_grant(s, c, false);
    dlist_remove(&s->client->input_grants.clients, &c->input_grant.link);
    s->client->input_grants.shared_bytes -= c->input_grant.shared_bytes;
    c->input_grant = (struct input_grant){0};
}

/* Replaces an input buffer that an earlier command has left much too large. */
static void shrink_input_buffer(struct server *s, struct client *c)
{
    const size_t unread = c->input.len - c->input_offset;
    struct buf rest = buf_new(s->mem);

    if (c->input.cap <= BUFFER_RETAINED_BYTES_MAX || c->input.cap / 4 <= unread) return;
    buf_put(&rest, c->input.at + c->input_offset, unread);
    buf_free(&c->input);
    c->input = rest;
    c->input_offset = 0;
}

/* Replies FULL to the incomplete command, and makes a surrounding MULTI fail. */
static void refuse_oversized_command(struct server *s, struct client *c)
{
    const char *text = error_by_code(throttle_input_error(s))->text;

    client_reply_error(s, &c->client_ctx, text);
    calls_count_errors(s, text, 1);
}

bool input_grant_update(struct server *s, struct client *c)
{
    struct input_grant *t = &c->input_grant;
    const uint64_t bytes = c->multi_queue.len + c->next_command_bytes;
    const bool is_next = t->command_number != c->client_ctx.commands_total &&
                         c->multi_queue.len == 0;

    if (t->input_bytes > 0 && (is_next || bytes <= INPUT_LARGE_BYTES)) {
        input_grant_release(s, c);
        shrink_input_buffer(s, c);
    }
    if (bytes <= INPUT_LARGE_BYTES || s->mem->limit == 0 || c->close_after_reply) {
        input_grant_release(s, c);
        return true;
    }
    t->last_progress_at = s->now;
    t->command_number = c->client_ctx.commands_total;
    if (bytes <= t->granted_bytes && bytes <= t->input_bytes) return true;
    const bool grows = input_may_add_data(c);
    if (!throttle_input_can_fit(s, bytes, grows) && c->next_command_bytes > 0 &&
        c->parser.args_left > 0 && !c->parser.is_skipping) {
        if (!c->in_multi) input_grant_release(s, c);
        refuse_oversized_command(s, c);
        return false;
    }
    if (t->input_bytes == 0) dlist_append(&s->client->input_grants.clients, &t->link);
    t->input_bytes = bytes;
    t->may_add_data = grows;
    if (bytes > t->granted_bytes && !t->is_waiting && !try_shared_grant(s, c))
        set_waiting_for_grant(s, c, true);
    return true;
}
