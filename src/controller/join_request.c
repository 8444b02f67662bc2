/* SPDX-License-Identifier: Apache-2.0 */
/* admit - a server that asks this member to let it join: the meta shard decides. */
#include "controller/controller.h"

static void admitted(struct server *s, struct request *r,
                     const struct forward_reply *reply, enum outcome o)
{
    struct joined j;
    if (o == OUTCOME_NONE && joined_decode(reply->bytes, &j)) {
        if (!j.ok) peer_joiner_waits(s, r->client, j.text);
        peer_joined_reply(s, r->client, &j);
        return;
    }
    const char *why = o == OUTCOME_NONE ? "the cluster's answer can't be read"
                                        : outcome_row(o)->text;
    if (o == OUTCOME_NOLEADER || o == OUTCOME_NOQUORUM)
        why =
            "no majority of the cluster answers, and without one nobody can join: start "
            "the other servers; where their data are lost for good, sennit recover makes "
            "a cluster of one that is left";
    const struct joined no = {.text = bytes_of_str(why)};
    peer_joined_reply(s, r->client, &no);
}

void admit_join(struct server *s, struct conn_id way, struct incarnation life,
                const struct join *j)
{
    const struct order order = {.kind = ORDER_JOIN,
                                .name = j->name,
                                .client = j->client,
                                .peer = j->peer,
                                .zone = j->zone,
                                .life = life};
    struct request *r = request_order(s, 2, &order);
    r->done = admitted;
    r->client = way;
    request_submit(s, r);
}
