/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the cluster metadata and the health of servers, and sends commands to the meta leader. */
#include "controller/controller.h"
#include "route/request/request.h"
#include "shard/shard.h"

enum { ALIVE_TIMEOUT_MS = 3000 };

void controller_exit_on_newer_meta(struct server *s)
{
    server_exit(s, 1,
                "the cluster metadata was written by a newer version of sennit, and this "
                "version supports at most feature level %u; start the newer version",
                s->config.feature_level);
}

struct log_index controller_meta_applied_index(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});

    if (gs == NULL || gs->shard == NULL) return (struct log_index){0};
    return shard_applied_index(gs->shard);
}

const struct policy *controller_shard_policy(const struct server *s,
                                             const struct meta_shard *target)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, target->keyspace);
    return k == NULL ? NULL : &k->policy;
}

enum meta_health controller_server_health(const struct server *s, struct server_id id)
{
    const uint64_t lost_ns = s->config.limits.replace_after_ns;
    const struct peer *p = peer_find(s, id);
    if (id.v == s->identity.server.v) return HEALTH_ALIVE;
    if (p != NULL && p->send_conn != NULL &&
        s->now.ns < p->last_contact.ns + ALIVE_TIMEOUT_MS * NS_PER_MS)
        return HEALTH_ALIVE;
    return absence_duration_ns(s, id) >= lost_ns ? HEALTH_LOST : HEALTH_UNREACHABLE;
}

bool controller_is_server_alive(const struct server *s, struct server_id id)
{
    return controller_server_health(s, id) == HEALTH_ALIVE;
}

static void on_meta_command_reply(struct server *s, struct request *r,
                                  const struct forward_reply *reply, enum error_code outcome)
{
    (void)r;
    (void)reply;
    /* Errors are ignored, because the callers of controller_send_meta_command() send their report
     * again until the cluster metadata reflects the report. */
    (void)outcome;
    s->controller->has_command_in_flight = false;
}

bool controller_send_meta_command(struct server *s, const struct meta_command *command)
{
    if (s->controller->has_command_in_flight) return false;
    struct request *r = request_new_meta_command(s, 2, command);
    s->controller->has_command_in_flight = true;
    r->on_done = on_meta_command_reply;
    request_submit(s, r);
    return true;
}
