/* SPDX-License-Identifier: Apache-2.0 */
/* Queues the messages that are expensive to match against patterns. See match_queue.h. */
#include "base/mutation.h"
#include "pubsub/pubsub.h"
#include "route/request/task.h"

/* If more than this many bytes are queued after the first message, pattern matching ignores its
 * per-iteration budget. That slows the publishers down, and loses no message. */
enum { QUEUE_BYTES_MAX = 64 << 20 };

struct queued_message {
    struct queued_message *next;
    enum subscription_kind kind;
    bool is_origin, has_begun;
    struct task *task; /* The command that waits for this message, or NULL. */
    struct pubsub_delivery delivery;
    /* The other servers whose patterns are not matched yet, as an array of struct server_id. */
    struct buf servers;
    bool is_delivered_here;
    /* The number of matching subscribers on the servers already checked, and so far on the server
     * being checked. */
    uint64_t subscribers, current_subscribers;
    uint8_t bytes[]; /* The channel's name, followed by the payload. */
};

/* ---- the queue ---- */

static size_t message_bytes(const struct queued_message *m)
{
    return sizeof *m + m->delivery.name.len + m->delivery.payload.len;
}

static bool must_queue(const struct server *s, enum subscription_kind kind, size_t name_len,
                       bool is_origin)
{
    const struct match_queue *q = &s->channel->match_queue;
    uint64_t at = 0;
    const struct pubsub_peer *o;

    if (q->first != NULL) return !IS_MUTANT(s->config.mutant, publish_overtakes_queue);
    if (kind != CHANNEL_NAME) return false;
    uint64_t steps = channel_table_estimate_steps(&s->channel->local_channels, name_len);
    while (is_origin && (o = hmap_next_value(&s->channel->peers, &at)) != NULL)
        steps += channel_table_estimate_steps(&o->subscriptions, name_len);
    return steps > 0 && q->spent_steps + steps > q->budget_steps;
}

static uint64_t known_change(const struct pubsub_peer *from)
{
    return from != NULL ? from->acked_change : UINT64_MAX;
}

static struct queued_message *enqueue(struct server *s, enum subscription_kind kind,
                                      struct bytes name, struct bytes payload,
                                      const struct pubsub_peer *from)
{
    struct match_queue *q = &s->channel->match_queue;
    struct queued_message *m = mem_alloc(s->mem, sizeof *m + name.len + payload.len);

    *m = (struct queued_message){.kind = kind,
                                 .is_origin = from == NULL,
                                 .delivery = {.name = {m->bytes, name.len},
                                              .payload = {m->bytes + name.len, payload.len},
                                              .known_change = known_change(from)},
                                 .servers = buf_new(s->mem)};
    if (name.len > 0) memcpy(m->bytes, name.at, name.len);
    if (payload.len > 0) memcpy(m->bytes + name.len, payload.at, payload.len);
    *(q->first != NULL ? &q->last->next : &q->first) = m;
    q->last = m;
    q->bytes += message_bytes(m);
    return m;
}

static void free_first_message(struct server *s)
{
    struct match_queue *q = &s->channel->match_queue;
    struct queued_message *m = q->first;

    q->first = m->next;
    q->bytes -= message_bytes(m);
    block_unref(m->delivery.payload_block);
    buf_free(&m->servers);
    mem_free(s->mem, m, message_bytes(m));
}

void match_queue_free(struct server *s)
{
    while (s->channel->match_queue.first != NULL)
        free_first_message(s);
}

/* ---- matching the first message ---- */

/* Continues to match the message against `r`, the subscriptions of one server. Returns false if
 * this iteration's budget is used up. */
static bool match_server_patterns(struct server *s, struct queued_message *m,
                                  struct channel_table *r)
{
    struct match_queue *q = &s->channel->match_queue;
    const bool is_here = r == &s->channel->local_channels;
    const struct pubsub_channel *c;

    if (!r->search.has_begun) {
        c = channel_table_find(r, m->kind, m->delivery.name);
        m->current_subscribers = c != NULL ? c->n_subscribers : 0;
        if (c != NULL && is_here) pubsub_deliver_to_channel(s, c, &m->delivery);
        if (m->kind != CHANNEL_NAME) return true;
    }
    for (;;) {
        const enum glob_result result = channel_table_next_match(
            r, m->delivery.name, &q->search, &q->spent_steps, q->budget_steps, &c);
        if (result != GLOB_MATCH) return result == GLOB_MISMATCH;
        m->current_subscribers += c->n_subscribers;
        if (is_here) pubsub_deliver_to_channel(s, c, &m->delivery);
    }
}

/* Continues to match a queued message against the patterns. Returns false if this iteration's
 * budget is used up before the end. */
static bool match_message(struct server *s, struct queued_message *m)
{
    struct pubsub_peer *o;
    struct server_id id;

    for (uint64_t at = 0;
         !m->has_begun && m->is_origin && (o = hmap_next_value(&s->channel->peers, &at)) != NULL;)
        buf_put(&m->servers, &o->id, sizeof o->id);
    m->has_begun = true;
    if (!m->is_delivered_here) {
        if (!match_server_patterns(s, m, &s->channel->local_channels)) return false;
        m->is_delivered_here = true;
        m->subscribers = m->current_subscribers;
    }
    for (; m->servers.len > 0; m->servers.len -= sizeof id) {
        memcpy(&id, m->servers.at + m->servers.len - sizeof id, sizeof id);
        o = hmap_find(&s->channel->peers, id.v);
        if (o == NULL) continue;
        if (!match_server_patterns(s, m, &o->subscriptions)) return false;
        if (m->current_subscribers == 0) continue;
        if (peer_send_conn_id(s, id).v != 0) m->subscribers += m->current_subscribers;
        pubsub_publish_to_peer(s, o, m->kind, m->delivery.name, m->delivery.payload);
    }
    return true;
}

static void match_within_budget(struct server *s)
{
    struct match_queue *q = &s->channel->match_queue;

    while (q->first != NULL && match_message(s, q->first)) {
        struct task *t = q->first->task;
        if (t != NULL) {
            reply_int(TASK_REPLY(t), (int64_t)q->first->subscribers);
            task_wake(s, t);
            task_schedule_wakeup(s, s->now);
        }
        free_first_message(s);
    }
}

bool match_queue_end_iteration(struct server *s)
{
    struct match_queue *q = &s->channel->match_queue;
    const bool had_messages = q->first != NULL;

    do {
        q->spent_steps = 0;
        match_within_budget(s);
    } while (q->first != NULL && q->bytes - message_bytes(q->first) > QUEUE_BYTES_MAX);
    return had_messages;
}

/* ---- publishing ---- */

void match_queue_publish(struct server *s, enum subscription_kind kind, struct bytes name,
                         struct bytes message, const struct pubsub_peer *from)
{
    const bool is_origin = from == NULL;

    if (UNLIKELY(must_queue(s, kind, name.len, is_origin))) {
        (void)enqueue(s, kind, name, message, from);
        match_within_budget(s);
        return;
    }
    pubsub_deliver_locally(
        s, kind, (struct pubsub_delivery){name, message, NULL, known_change(from), false});
    if (is_origin) pubsub_publish_to_peers(s, kind, name, message);
}

static enum subscription_kind publish_command_kind(const struct command *command)
{
    return command->id == COMMAND_PUBLISH ? CHANNEL_NAME : CHANNEL_SHARD;
}

bool match_queue_is_needed(const struct server *s, const struct command *command,
                           const struct bytes *args, uint32_t n_args)
{
    return (command->flags & CF_PUBLISH) && n_args == 3 && args[2].len <= CHANNEL_MESSAGE_MAX &&
           must_queue(s, publish_command_kind(command), args[1].len, true);
}

/* Sleeps until match_within_budget() has written the reply. */
static bool publish_step(struct server *s, struct task *t)
{
    if (t->reply->bytes.len > 0) return true;
    task_sleep(s, t);
    return false;
}

/* The queued message may keep a pointer to the task, because a sleeping task is not freed when its
 * client disconnects. */
void match_queue_execute_publish(struct server *s, struct client_ctx *c,
                                 const struct command *command, const struct bytes *args)
{
    struct task *t = task_new_wait(s, c, publish_step, NULL);

    enqueue(s, publish_command_kind(command), args[1], args[2], NULL)->task = t;
    match_within_budget(s);
    task_start(s, t);
}
