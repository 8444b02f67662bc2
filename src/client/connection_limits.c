/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces maxclients and auth-timeout. See connection_limits.h. */
#include "client/connection_limits.h"

#include "client/events.h"
#include "context/users.h"

/* A connection is not evicted for this long, because its AUTH may be in transit. */
enum { EVICTION_GRACE_MS = 1000 };
/* A connection beyond maxclients must send its first command within this time. */
enum { OVER_MAXCLIENTS_IDLE_MS = 500 };

/* ---- unauthenticated connections ---- */

static bool may_evict(const struct server *s, const struct client *c)
{
    return !c->client_ctx.authenticated && !c->is_over_maxclients &&
           c->unauthenticated_since.ns != 0 &&
           s->now.ns >= c->unauthenticated_since.ns + EVICTION_GRACE_MS * NS_PER_MS;
}

static void close_unauthenticated_client(struct server *s, struct client *c, const char *why)
{
    s->stats.auth_disconnections += !c->close_asap;
    client_close_async(s, c, why);
}

static void close_expired_unauthenticated(struct server *s)
{
    const uint64_t timeout_ns = s->config.limits.auth_timeout_ns;

    s->client->n_unauthenticated = 0;
    if (!users_require_login(s) && !s->config.is_exposed) return;
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (c->client_ctx.authenticated) {
            c->unauthenticated_since.ns = 0;
            continue;
        }
        if (c->unauthenticated_since.ns == 0) c->unauthenticated_since = s->now;
        if (timeout_ns > 0 && s->now.ns >= c->unauthenticated_since.ns + timeout_ns)
            close_unauthenticated_client(s, c, "it did not authenticate within auth-timeout");
        else
            s->client->n_unauthenticated += may_evict(s, c);
    }
}

/* Closes one connection that has had enough time to authenticate, to free a place below
 * maxclients. Returns false if there is no such connection. */
static bool evict_unauthenticated_client(struct server *s)
{
    struct client *c = s->client->first;

    /* This count saves a server at maxclients from searching all clients for each connection that
     * it refuses. */
    if (s->client->n_unauthenticated == 0) return false;
    while (c != NULL && !may_evict(s, c))
        c = c->next;
    s->client->n_unauthenticated = c != NULL ? s->client->n_unauthenticated - 1 : 0;
    if (c == NULL) return false;
    close_unauthenticated_client(s, c,
                                 "it had not authenticated, and a new connection needed its place");
    client_close_now(s, c, c->close_reason);
    return true;
}

/* ---- connections beyond maxclients ---- */

void over_maxclients_remove(struct server *s, struct client *c)
{
    uint32_t i = 0;

    if (!c->is_over_maxclients) return;
    c->is_over_maxclients = false;
    while (s->client->over_maxclients[i] != c)
        i++;
    s->client->over_maxclients[i] = s->client->over_maxclients[--s->client->n_over_maxclients];
}

static void refuse_over_maxclients(struct server *s, struct client *c)
{
    over_maxclients_remove(s, c);
    if (c->close_after_reply || c->close_asap) return;
    s->stats.rejected++;
    client_fail_and_close(s, c, "ERR max number of clients reached");
}

static void mark_over_maxclients(struct server *s, struct client *c)
{
    if (s->client->n_over_maxclients == CLIENTS_OVER_LIMIT_MAX) {
        struct client *longest_idle = s->client->over_maxclients[0];
        for (uint32_t i = 1; i < s->client->n_over_maxclients; i++)
            if (s->client->over_maxclients[i]->last_active_at.ns < longest_idle->last_active_at.ns)
                longest_idle = s->client->over_maxclients[i];
        refuse_over_maxclients(s, longest_idle);
    }
    c->is_over_maxclients = c->may_have_limits = true;
    s->client->over_maxclients[s->client->n_over_maxclients++] = c;
}

bool over_maxclients_refuse_command(struct server *s, struct client *c,
                                    const struct command *command)
{
    const uint32_t data_command_flags = CF_SHARD | CF_FANOUT | CF_KEYLESS;

    if (s->client->n - s->client->n_over_maxclients < s->config.limits.clients_max) {
        over_maxclients_remove(s, c);
        return false;
    }
    if (command == NULL || !(command->flags & data_command_flags) || (command->flags & CF_HELP))
        return false;
    refuse_over_maxclients(s, c);
    return true;
}

static void refuse_idle_over_maxclients(struct server *s)
{
    for (uint32_t i = s->client->n_over_maxclients; i > 0; i--) {
        struct client *c = s->client->over_maxclients[i - 1];
        if (c->client_ctx.commands_total == 0 &&
            s->now.ns > c->created_at.ns + OVER_MAXCLIENTS_IDLE_MS * NS_PER_MS)
            refuse_over_maxclients(s, c);
    }
}

void server_lower_maxclients(struct server *s, uint32_t clients_max)
{
    if (clients_max >= s->config.limits.clients_max) return;
    s->config.limits.clients_max = clients_max;
    server_log(s, LOG_WARNING,
               "lowered maxclients to %u: this process cannot open more files (raise `ulimit "
               "-n`, or LimitNOFILE of the systemd unit)",
               clients_max);
}

void server_on_client_refused(struct server *s)
{
    s->stats.connections++;
    s->stats.rejected++;
}

void connection_limits_on_open(struct server *s, struct client *c)
{
    if (!c->is_admin_socket &&
        s->client->n - s->client->n_over_maxclients > s->config.limits.clients_max &&
        !evict_unauthenticated_client(s))
        mark_over_maxclients(s, c);
}

void connection_limits_run_periodic_check(struct server *s)
{
    refuse_idle_over_maxclients(s);
    close_expired_unauthenticated(s);
}
