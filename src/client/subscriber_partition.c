/* SPDX-License-Identifier: Apache-2.0 */
/* This file disconnects subscribers while this server cannot reach a majority of the
 * cluster.
 *
 * A subscriber sends nothing, so it would never notice that it misses the messages that
 * are published on the other servers. An error would not help, because client libraries
 * expect none between messages. The libraries do reconnect and subscribe again when the
 * connection closes.
 *
 * A client that returns to this server may subscribe again, because the client may know
 * no other server and local messages are still delivered. The server disconnects such a
 * client again every few seconds, so that the client eventually finds the majority. The
 * server does not repeat this if it still serves a keyspace, such as one in MODE multi,
 * because then clients have a reason to stay. */
#include "client/client.h"
#include "route/outage.h"

enum { DISCONNECT_INTERVAL_MS = 5000 };

/* Returns whether the client relies on receiving pub/sub messages or invalidations, and
 * so must be disconnected while this server is partitioned. That includes a client with
 * CLIENT TRACKING BCAST. Other tracking clients need not be disconnected: their caches
 * are invalidated (TR3 in pubsub/tracking.h), and their next read fails. */
static bool is_subscriber(const struct client_ctx *c)
{
    return c->subscriptions != NULL ||
           (c->tracker != NULL && (c->tracker->flags & TRACKING_BCAST) != 0);
}

static void disconnect_subscribers(struct server *s)
{
    uint32_t n = 0;

    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (c->close_after_reply || !is_subscriber(&c->client_ctx)) continue;
        c->close_after_reply = true;
        client_schedule_flush(s, &c->client_ctx);
        n++;
    }
    if (n > 0)
        notice_log_event(s, NOTICE_SUBSCRIBERS_DROPPED, 0, LOG_WARNING,
                         "disconnected %u subscriber%s: this server cannot reach a majority "
                         "of the cluster",
                         n, n == 1 ? "" : "s");
}

void subscribers_check_partition(struct server *s)
{
    struct instant *last = &s->client->partition_checked_at;

    if (!outage_is_partitioned(s, (struct group_id){META_GROUP})) {
        last->ns = 0;
        return;
    }
    if (last->ns != 0 && s->now.ns < last->ns + DISCONNECT_INTERVAL_MS * NS_PER_MS) return;
    if (last->ns == 0 || steer_should_redirect_all(s)) disconnect_subscribers(s);
    *last = s->now;
}
