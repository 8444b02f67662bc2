/* SPDX-License-Identifier: Apache-2.0 */
/* Closes connections that do not authenticate. See unauthenticated.h. */
#include "client/unauthenticated.h"

#include "context/users.h"

/* A connection is not evicted for this long, because its AUTH may be in transit. */
enum { EVICTION_GRACE_MS = 1000 };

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

void unauthenticated_close_expired(struct server *s)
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

bool unauthenticated_evict_one(struct server *s)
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
