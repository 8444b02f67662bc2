/* SPDX-License-Identifier: Apache-2.0 */
/* This file publishes keyspace events as pub/sub messages. A shard produces an event if
 * notify-keyspace-events enables that event on any server. */
#include "pubsub/pubsub.h"

#include "data/keys/database.h"
#include "route/request/authorize.h"
#include "script/cache.h"
#include "shard/shard.h"

void notify_apply_interests(struct server *s)
{
    struct pubsub_interests all = s->channel->interests;
    const struct pubsub_peer *o;

    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;) {
        if (peer_find(s, o->id) == NULL) continue; /* The server has left the cluster. */
        all.events |= o->interests.events;
        all.wants_changed_keys |= o->interests.wants_changed_keys;
        all.wants_script_commands |= o->interests.wants_script_commands;
    }
    s->notifications.events.flags =
        (all.events & (EVENT_KEYSPACE_CHANNEL | EVENT_KEYEVENT_CHANNEL)) != 0 ? all.events : 0;
    s->notifications.is_tracking = all.wants_changed_keys;
    /* In a cluster with older servers (feature level below META_FEATURE_MONITOR), no
     * server requests script commands, so all.wants_script_commands is false. This server's own
     * MONITOR clients must still see the scripts that run here. */
    all.wants_script_commands |= monitor_has_clients(s);
    s->scripts->monitor = all.wants_script_commands ? monitor_script_command : NULL;
    s->scripts->monitor_lines = &s->channel->script_lines;
}

/* Publishes `message` on the channel whose name is `name` concatenated with `rest`.
 * `name` is unchanged afterwards. */
static void publish_event(struct server *s, struct buf *name, struct bytes rest,
                          struct bytes message)
{
    buf_put(name, rest.at, rest.len);
    match_queue_publish(s, CHANNEL_NAME, buf_bytes(name), message, NULL);
    name->len -= rest.len;
}

void notify_publish_shard_events(struct server *s, struct shard *shard)
{
    struct bytes events;

    if (LIKELY(!shard_next_events(shard, &events))) return;
    const uint32_t flags = s->notifications.events.flags;
    const unsigned database = meta_group_database(&s->meta, shard_group(shard));
    struct buf by_key = buf_new(s->mem), by_name = buf_new(s->mem);

    buf_putf(&by_key, "__keyspace@%u__:", database);
    buf_putf(&by_name, "__keyevent@%u__:", database);
    do {
        struct cursor in = cursor_of(events);
        struct keyspace_event e;
        while (event_decode_next(&in, &e)) {
            if ((flags & EVENT_KEYSPACE_CHANNEL) != 0) publish_event(s, &by_key, e.key, e.name);
            if ((flags & EVENT_KEYEVENT_CHANNEL) != 0) publish_event(s, &by_name, e.name, e.key);
        }
    } while (shard_next_events(shard, &events));
    buf_free(&by_key);
    buf_free(&by_name);
}

/* Returns whether `channel` has the form "<prefix><database>__:<rest>", and sets `databases`
 * and `rest`. */
static bool is_event_channel(struct bytes channel, const char *prefix,
                             struct acl_databases *databases, struct bytes *rest)
{
    struct bytes head, digits;
    uint8_t number;

    *rest = channel;
    if (!bytes_start_with(channel, prefix) || !bytes_pop_until(rest, ':', &head)) return false;
    head = (struct bytes){head.at + strlen(prefix), head.len - strlen(prefix)};
    *databases = bytes_pop_until(&head, '_', &digits) &&
                         database_parse_number(digits, &number) == ERROR_NONE
                     ? acl_database(number)
                     : ACL_ALL_DATABASES;
    return true;
}

bool notify_is_visible(const struct client_ctx *c, enum command_id via, struct bytes channel,
                       const struct bytes *message)
{
    struct acl_databases databases;
    struct bytes rest;

    if (is_event_channel(channel, "__keyspace@", &databases, &rest))
        return client_may_see_key_in(c, databases, via, rest, EXPOSES_NAME);
    return message == NULL || !is_event_channel(channel, "__keyevent@", &databases, &rest) ||
           client_may_see_key_in(c, databases, via, *message, EXPOSES_NAME);
}
