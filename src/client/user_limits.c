/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces max-clients and max-rate. See user_limits.h. */
#include "client/user_limits.h"

#include <stdio.h>

#include "acl/user.h"
#include "base/minmax.h"
#include "client/client.h"

/* A command costs this much of user_usage.spent, so that a rate of N repays N in a nanosecond. */
#define COMMAND_COST NS_PER_SEC

enum { TURN_COMMANDS_MAX = 64, ERROR_TEXT_MAX = ACL_NAME_MAX + 128 };

/* ---- max-clients ---- */

static bool is_full(const struct acl_user *user, const struct user_usage *usage)
{
    return user->limits.clients != 0 && usage->n_clients >= user->limits.clients;
}

static bool is_over_limit(const struct client *c)
{
    return c->user_limits.usage != NULL && !c->user_limits.is_counted;
}

/* Counts a connection that is over the limit, if its user has a free place. */
static void take_free_place(struct server *s, struct client *c)
{
    if (!is_over_limit(c) || is_full(c->client_ctx.user, c->user_limits.usage)) return;
    c->user_limits.is_counted = true;
    c->user_limits.usage->n_clients++;
    s->client->n_over_user_limit--;
}

/* Counts and logs a refusal, and writes the error into `text`. */
static void report_refusal(struct server *s, struct client *c, const struct acl_user *user,
                           struct user_usage *usage, const char *command, char text[ERROR_TEXT_MAX])
{
    usage->n_rejected++;
    acl_log_add(s, &c->client_ctx, ACL_LOG_MAX_CLIENTS, ACL_LOG_TOPLEVEL, bytes_of_str(command),
                user->name);
    snprintf(text, ERROR_TEXT_MAX,
             "ERR max number of clients reached for user '%s': at most %u on this server; close "
             "other connections or raise max-clients",
             (const char *)user->name.at, user->limits.clients);
}

static void close_over_limit(struct server *s, struct client *c)
{
    char text[ERROR_TEXT_MAX];

    report_refusal(s, c, c->client_ctx.user, c->user_limits.usage,
                   c->login.method == LOGIN_CERTIFICATE ? "TLS" : "AUTH", text);
    client_fail_and_close(s, c, text);
}

bool user_limits_refuse_login(struct server *s, struct client *c, const struct user_entry *entry,
                              const char *command)
{
    char text[ERROR_TEXT_MAX];

    if (c->is_admin_socket || !is_full(entry->user, entry->usage) ||
        (c->user_limits.usage == entry->usage && c->user_limits.is_counted))
        return false;
    report_refusal(s, c, entry->user, entry->usage, command, text);
    client_reply_error(s, &c->client_ctx, text);
    return true;
}

void user_limits_run_periodic_check(struct server *s)
{
    const uint64_t timeout_ns = s->config.limits.auth_timeout_ns;

    if (s->client->n_over_user_limit == 0 || timeout_ns == 0) return;
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (c->close_after_reply || c->close_asap ||
            s->now.ns < c->user_limits.waiting_since.ns + timeout_ns)
            continue;
        take_free_place(s, c);
        if (is_over_limit(c) && c->exec_steps == NULL) close_over_limit(s, c);
    }
}

/* ---- max-rate ---- */

/* Brings the token bucket up to date, and returns the number of commands that may start now. */
static uint64_t count_tokens(const struct server *s, struct user_usage *usage, uint64_t rate)
{
    const uint64_t capacity = rate * COMMAND_COST, spent = min_u64(usage->spent, capacity);
    const uint64_t repaid = min_u64(s->now.ns - usage->updated_at.ns, NS_PER_SEC) * rate;

    usage->spent = spent - min_u64(spent, repaid);
    usage->updated_at = s->now;
    return (capacity - usage->spent) / COMMAND_COST;
}

/* Returns whether the client's next command may start, and takes its token if so. */
static bool take_token(const struct server *s, struct client_user_limits *l, uint64_t rate)
{
    if (l->is_paid) {
        l->is_paid = false;
        return true;
    }
    const uint64_t tokens = count_tokens(s, l->usage, rate);
    const bool is_uncontended = l->usage->n_waiting == 0 && tokens > rate / 2;

    if (tokens == 0 || (l->turn_commands == 0 && !is_uncontended)) return false;
    if (l->turn_commands > 0) l->turn_commands--;
    l->usage->spent += COMMAND_COST;
    return true;
}

static void start_waiting(struct server *s, struct client *c)
{
    struct client_user_limits *l = &c->user_limits;

    c->delay = DELAY_RATE;
    l->waiting_since = s->now;
    dlist_append(&l->usage->waiting, &l->link);
    l->usage->n_waiting++;
    dlist_append(&s->client->slowed_users, &l->usage->link);
    s->client->has_timed_delays = true;
}

static void stop_waiting(struct server *s, struct client *c)
{
    struct client_user_limits *l = &c->user_limits;

    c->delay = DELAY_NONE;
    l->usage->waited_ns += s->now.ns - l->waiting_since.ns;
    dlist_remove(&l->usage->waiting, &l->link);
    if (--l->usage->n_waiting == 0) dlist_remove(&s->client->slowed_users, &l->usage->link);
    if (!c->client_ctx.is_disconnected) client_schedule_parse(s, &c->client_ctx);
}

static struct client *oldest_waiter(const struct user_usage *usage)
{
    return CONTAINER_OF(usage->waiting.first, struct client, user_limits.link);
}

/* Divides the user's tokens among its waiting clients. Only the first token of a turn is taken in
 * advance, because a client may have no further command. */
static void start_turns(struct server *s, struct user_usage *usage)
{
    const uint64_t rate = oldest_waiter(usage)->client_ctx.user->limits.commands_per_second;
    uint64_t tokens = rate != 0 ? count_tokens(s, usage, rate) : usage->n_waiting;
    const uint64_t share = min_u64(max_u64(tokens / usage->n_waiting, 1), TURN_COMMANDS_MAX);

    for (; tokens >= share && usage->n_waiting > 0; tokens -= share) {
        struct client *c = oldest_waiter(usage);
        usage->spent += COMMAND_COST;
        c->user_limits.is_paid = true;
        c->user_limits.turn_commands = (uint32_t)share - 1;
        stop_waiting(s, c);
    }
    if (usage->n_waiting == 0 || rate == 0) return;
    const uint64_t next_token_ns = (usage->spent - (rate - 1) * COMMAND_COST + rate - 1) / rate;
    task_schedule_wakeup(s, (struct instant){s->now.ns + max_u64(next_token_ns, NS_PER_MS)});
}

void user_limits_on_iteration(struct server *s)
{
    for (struct dlist_link *at = s->client->slowed_users.first, *next; at != NULL; at = next) {
        next = at->next;
        start_turns(s, CONTAINER_OF(at, struct user_usage, link));
    }
}

/* ---- connections and their commands ---- */

static void detach(struct server *s, struct client *c)
{
    if (c->delay == DELAY_RATE) stop_waiting(s, c);
    if (is_over_limit(c)) s->client->n_over_user_limit--;
    if (c->user_limits.is_counted) c->user_limits.usage->n_clients--;
}

void user_limits_attach(struct server *s, struct client *c, struct user_usage *usage)
{
    if (usage != c->user_limits.usage) {
        detach(s, c);
        c->user_limits = (struct client_user_limits){.usage = usage, .waiting_since = s->now};
        s->client->n_over_user_limit += usage != NULL;
    }
    take_free_place(s, c);
    c->may_have_limits |= user_limits_apply(c);
}

bool user_limits_apply(const struct client *c)
{
    return c->user_limits.usage != NULL &&
           (!c->user_limits.is_counted || c->client_ctx.user->limits.commands_per_second != 0);
}

bool user_limits_admit(struct server *s, struct client *c, const struct command *command)
{
    if (c->user_limits.usage == NULL) return true;
    const uint32_t rate = c->client_ctx.user->limits.commands_per_second;

    take_free_place(s, c);
    /* A connection that is about to log in must not wait for the rate of `default`. */
    if (command != NULL && (command->flags & CF_NOAUTH) != 0 &&
        (is_over_limit(c) || c->client_ctx.commands_total == 0))
        return true;
    if (is_over_limit(c)) {
        close_over_limit(s, c);
        return false;
    }
    if (rate == 0 || take_token(s, &c->user_limits, rate)) return true;
    start_waiting(s, c);
    return false;
}
