/* SPDX-License-Identifier: Apache-2.0 */
/* Polls the other servers for their applied index in the meta shard. See
 * propagation.h. */
#include "controller/propagation.h"

#include "controller/controller.h"

enum {
    POLL_MS = 20,
    /* The keyspace id that makes gather_start() ask the servers about the meta shard. */
    META_KEYSPACE_ID = 0,
};

static bool has_server_applied(const struct gather_part *part, struct log_index index)
{
    const struct report_row *row = gather_find_row(part, (struct group_id){META_GROUP});

    return part->state != PART_RECEIVED || (row != NULL && row->applied.v >= index.v);
}

bool propagation_is_done(struct server *s, struct propagation *p)
{
    bool all = true;

    if (p->index.v == 0) p->index = controller_meta_applied_index(s);
    if (s->now.ns < p->next_poll_at.ns) return false;
    if (p->query == NULL) p->query = gather_start(s, REPORT_GET_REPLICAS, META_KEYSPACE_ID);
    if (!gather_is_complete(s, p->query)) return false;
    /* parts[] has one report per server. Skip parts[0], which is this server's own
     * report. */
    for (uint32_t i = 1; i < p->query->n_parts; i++)
        all &= has_server_applied(&p->query->parts[i], p->index);
    propagation_cancel(s, p);
    p->next_poll_at.ns = s->now.ns + POLL_MS * NS_PER_MS;
    return all;
}

void propagation_cancel(struct server *s, struct propagation *p)
{
    if (p->query != NULL) gather_release(s, p->query);
    p->query = NULL;
}
