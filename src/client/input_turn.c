/* SPDX-License-Identifier: Apache-2.0 */
/* Admits large input in turn. input_turn.h defines the terms and the rules I1 to I5. */
#include "client/input_turn.h"

#include "client/client.h"

enum {
    STALLED_MS = 1000, /* A client that sends nothing for this long loses the turn. */
    DROPPED_MS = 10000,
    /* A command is copied once before its input buffer is freed, to be logged or
     * forwarded. */
    COPIES = 2,
    BUFFER_KEPT_BYTES = 64 << 10,
};

static struct client *client_at(struct dlist_link *link)
{
    return CONTAINER_OF(link, struct client, turn.link);
}

/* Returns whether the client's input may add data. A script counts as adding data. */
static bool input_grows(const struct client *c)
{
    const struct bytes name = resp_partial_command_name(
        &c->parser, (struct bytes){c->in.at + c->in_at, c->in.len - c->in_at});
    const struct command *container;
    const struct command *command = name.len > 0 ? command_find(&name, 1, &container) : NULL;

    return c->queue_grows ||
           (command != NULL && ((command->flags & CF_DENYOOM) != 0 || command_is_script(command)));
}

static void set_waits(struct server *s, struct client *c, bool waits)
{
    if (waits == c->turn.waits) return;
    c->turn.waits = waits;
    s->client->turns.n_waiting += waits ? 1 : (uint32_t)-1;
    if (s->client->turns.n_waiting == 0) s->route->throttle.wanted_bytes = 0;
    client_schedule_flush(s, &c->client_ctx);
}

/* Returns the size of the next grant. Grants grow geometrically, so that a command with
 * many arguments waits only a few times. */
static uint64_t next_grant(const struct input_turn *t)
{
    const uint64_t grown = t->granted + t->granted / 2;

    return t->bytes > grown ? t->bytes : grown;
}

static void grant(struct server *s, struct client *c, uint64_t shared)
{
    s->client->turns.shared += shared - c->turn.shared;
    c->turn.granted = next_grant(&c->turn);
    c->turn.shared = shared;
    c->turn.moved = s->now;
    set_waits(s, c, false);
}

/* Gives the client a shared grant (I1) and returns true if memory allows that. Reads and
 * deletes may exceed the limit of shared grants, so that writers cannot delay them. */
static bool try_share(struct server *s, struct client *c)
{
    const uint64_t bytes = next_grant(&c->turn);
    const uint64_t total = s->client->turns.shared - c->turn.shared + bytes;

    if (c->turn.grows
            ? total > throttle_limit_fraction(s, 4) || s->route->throttle.wanted_bytes > 0 ||
                  throttle_delays_input(s, COPIES * total)
            : total > 3 * throttle_limit_fraction(s, 8))
        return false;
    grant(s, c, bytes);
    return true;
}

/* Returns whether the client's command has arrived completely but has not started. */
static bool is_complete(const struct client *c)
{
    return c->want > 0 && c->in.len - c->in_at >= c->want;
}

/* Gives a grant to the client that has the turn (I2), if memory allows that. `stalled` is
 * an older client that has stopped sending, or NULL. `after_complete` is true if an older
 * client's complete command is waiting to start (I5). */
static void try_turn(struct server *s, struct client *c, struct client *stalled,
                     bool after_complete)
{
    const uint64_t bytes = next_grant(&c->turn), more = bytes - c->turn.granted;

    if (after_complete && !mem_has_space(s->mem, COPIES * bytes)) return;
    if (throttle_delays_input(s, bytes + more)) {
        s->route->throttle.wanted_bytes = bytes + more;
    } else if (stalled == NULL || mem_has_space(s->mem, more)) {
        grant(s, c, 0);
    } else if (s->now.ns > stalled->turn.moved.ns + DROPPED_MS * NS_PER_MS) {
        client_drop(s, stalled,
                    "it stopped in the middle of a large command or transaction, and "
                    "other clients need the memory");
    }
}

void input_turns_on_iteration(struct server *s)
{
    struct client *stalled = NULL;
    bool has_turn = true, after_complete = false;

    if (s->client->turns.n_waiting == 0) return;
    s->route->throttle.wanted_bytes = 0;
    for (struct dlist_link *at = s->client->turns.all.first; at != NULL; at = at->next) {
        struct client *c = client_at(at);
        if (is_complete(c)) {
            after_complete = true;
            continue;
        }
        if (!c->turn.waits && s->now.ns > c->turn.moved.ns + STALLED_MS * NS_PER_MS) {
            /* A client that the server has paused is not at fault. */
            if (client_awaits_input(c) &&
                (stalled == NULL || c->turn.granted > stalled->turn.granted))
                stalled = c;
            continue;
        }
        if (c->turn.waits && !try_share(s, c) && has_turn) try_turn(s, c, stalled, after_complete);
        has_turn = false;
    }
}

void input_turn_end(struct server *s, struct client *c)
{
    if (c->turn.bytes == 0) return;
    set_waits(s, c, false);
    dlist_remove(&s->client->turns.all, &c->turn.link);
    s->client->turns.shared -= c->turn.shared;
    c->turn = (struct input_turn){0};
}

/* Replaces an input buffer that an earlier command has left much too large. */
static void shrink_buffer(struct server *s, struct client *c)
{
    const size_t unread = c->in.len - c->in_at;
    struct buf rest = buf_new(s->mem);

    if (c->in.cap <= BUFFER_KEPT_BYTES || c->in.cap / 4 <= unread) return;
    buf_put(&rest, c->in.at + c->in_at, unread);
    buf_free(&c->in);
    c->in = rest;
    c->in_at = 0;
}

/* Replies FULL to the incomplete command, and makes a surrounding MULTI fail. */
static void refuse(struct server *s, struct client *c)
{
    const char *text = error_by_code(ERROR_FULL_MEMORY)->text;
    struct reply reply = immediate_reply_begin(&c->client_ctx);

    reply_error(&reply, text);
    immediate_reply_end(s, &c->client_ctx);
    calls_count_errors(s, text, 1);
    c->client_ctx.command_failed = true;
}

bool input_turn_update(struct server *s, struct client *c)
{
    struct input_turn *t = &c->turn;
    const uint64_t bytes = c->queue.len + c->want;
    const bool is_next = t->command != c->client_ctx.commands_total && c->queue.len == 0;

    if (t->bytes > 0 && (is_next || bytes <= INPUT_LARGE_BYTES)) {
        input_turn_end(s, c);
        shrink_buffer(s, c);
    }
    if (bytes <= INPUT_LARGE_BYTES || s->mem->limit == 0 || c->closing) {
        input_turn_end(s, c);
        return true;
    }
    t->moved = s->now;
    t->command = c->client_ctx.commands_total;
    if (bytes <= t->granted && bytes <= t->bytes) return true;
    const bool grows = input_grows(c);
    if (!throttle_input_can_fit(s, bytes, grows) && c->want > 0 && c->parser.args_left > 0 &&
        !c->parser.is_skipping) {
        if (!c->multi) input_turn_end(s, c);
        refuse(s, c);
        return false;
    }
    if (t->bytes == 0) dlist_append(&s->client->turns.all, &t->link);
    t->bytes = bytes;
    t->grows = grows;
    if (bytes > t->granted && !t->waits && !try_share(s, c)) set_waits(s, c, true);
    return true;
}
