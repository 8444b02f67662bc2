/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards a new server's join request to the meta leader, and returns the decision to
 * that server. */
#include "controller/controller.h"
#include "route/request/request.h"

static void on_join_decision(struct server *s, struct request *r, const struct forward_reply *reply,
                             enum error_code outcome)
{
    struct join_reply j;
    if (outcome == ERROR_NONE && join_reply_decode(reply->bytes, &j)) {
        if (!j.ok) peer_log_waiting_joiner(s, r->client, j.text);
        peer_send_join_reply(s, r->client, &j);
        return;
    }
    const char *why = outcome == ERROR_NONE ? "cannot decode the cluster's reply"
                                            : error_by_code(outcome)->text;
    if (outcome == ERROR_NOLEADER || outcome == ERROR_NOQUORUM)
        why = "no majority of the cluster is reachable, and joining requires a majority: "
              "start the other servers; if their data is permanently lost, run sennit "
              "recover on a surviving server";
    const struct join_reply refusal = {.text = bytes_of_str(why)};
    peer_send_join_reply(s, r->client, &refusal);
}

enum { EMPTY_SERVER_MS = 5000 }; /* A server repeats its join request every second. */

static struct empty_server *empty_server_slot(const struct server *s, struct server_id id)
{
    struct empty_server *all = s->controller->empty_servers;

    return &all[id.v % (sizeof s->controller->empty_servers / sizeof *all)];
}

bool join_request_list_empty_servers(const struct server *s, struct buf *out)
{
    const size_t start = out->len;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *member = s->meta.servers[i];
        const struct empty_server *e = empty_server_slot(s, member->id);
        if (e->id.v == member->id.v && s->now.ns < e->asked_at.ns + EMPTY_SERVER_MS * NS_PER_MS)
            buf_putf(out, "%s%s", out->len > start ? " " : "", member->name.at);
    }
    return out->len > start;
}

void join_request_forward(struct server *s, struct conn_id conn, struct incarnation incarnation,
                          const struct join_request *j)
{
    const bool replaces = j->replace_lost &&
                          s->meta.cluster.feature_level >= META_FEATURE_BOOTSTRAP;
    /* At a lower feature level, the new member reports its region after the upgrade. */
    const bool has_region = j->region.len > 0 &&
                            s->meta.cluster.feature_level >= META_FEATURE_REGIONS;
    const struct meta_command command = {.kind = has_region ? META_COMMAND_JOIN_REGION
                                                 : replaces ? META_COMMAND_REJOIN
                                                            : META_COMMAND_JOIN,
                                         .name = j->name,
                                         .client = j->client,
                                         .peer = j->peer,
                                         .zone = j->zone,
                                         .region = j->region,
                                         .force = replaces,
                                         .incarnation = incarnation};
    const struct meta_server *member = meta_server_by_name(&s->meta, j->name);
    if (member != NULL)
        *empty_server_slot(s, member->id) = (struct empty_server){member->id, s->now};
    struct request *r = request_new_meta_command(s, 2, &command);
    r->on_done = on_join_decision;
    r->client = conn;
    request_submit(s, r);
}
