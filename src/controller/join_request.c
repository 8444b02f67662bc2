/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards a new server's join request to the meta leader, and returns the decision to
 * that server. */
#include "controller/controller.h"

static void admitted(struct server *s, struct request *r, const struct forward_reply *reply,
                     enum error_code o)
{
    struct join_reply j;
    if (o == ERROR_NONE && join_reply_decode(reply->bytes, &j)) {
        if (!j.ok) peer_joiner_waits(s, r->client, j.text);
        peer_joined_reply(s, r->client, &j);
        return;
    }
    const char *why = o == ERROR_NONE ? "cannot decode the cluster's reply"
                                      : error_by_code(o)->text;
    if (o == ERROR_NOLEADER || o == ERROR_NOQUORUM)
        why = "no majority of the cluster is reachable, and joining requires a majority: "
              "start the other servers; if their data is permanently lost, run sennit "
              "recover on a surviving server";
    const struct join_reply no = {.text = bytes_of_str(why)};
    peer_joined_reply(s, r->client, &no);
}

void admit_join(struct server *s, struct conn_id way, struct incarnation incarnation,
                const struct join_request *j)
{
    const bool replaces = j->replace_lost &&
                          s->meta.cluster.feature_level >= META_FEATURE_BOOTSTRAP;
    /* At a lower feature level, the new member reports its region after the upgrade. */
    const bool has_region = j->region.len > 0 &&
                            s->meta.cluster.feature_level >= META_FEATURE_REGIONS;
    const struct meta_command order = {.kind = has_region ? META_COMMAND_JOIN_REGION
                                               : replaces ? META_COMMAND_REJOIN
                                                          : META_COMMAND_JOIN,
                                       .name = j->name,
                                       .client = j->client,
                                       .peer = j->peer,
                                       .zone = j->zone,
                                       .region = j->region,
                                       .force = replaces,
                                       .incarnation = incarnation};
    struct request *r = request_meta_command(s, 2, &order);
    r->done = admitted;
    r->client = way;
    request_submit(s, r);
}
