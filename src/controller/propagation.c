/* SPDX-License-Identifier: Apache-2.0 */
/* Polls the other servers for their applied index in the meta shard. See
 * propagation.h. */
#include "controller/propagation.h"

#include "controller/controller.h"

enum {
    AGAIN_MS = 20,
    /* The keyspace id that makes gather_open() ask the servers about the meta shard. */
    OF_META = 0,
};

static bool has_heard(const struct gather_part *part, struct log_index upto)
{
    const struct report_row *row = gather_row(part, (struct group_id){META_GROUP});

    return part->state != PART_ANSWERED || (row != NULL && row->applied.v >= upto.v);
}

bool hearing_is_done(struct server *s, struct hearing *h)
{
    bool all = true;

    if (h->upto.v == 0) h->upto = reconcile_known(s);
    if (s->now.ns < h->again.ns) return false;
    if (h->asks == NULL) h->asks = gather_open(s, REPORT_ASK_REPLICAS, OF_META);
    if (!gather_ended(s, h->asks)) return false;
    /* parts[] has one report per server. Skip parts[0], which is this server's own
     * report. */
    for (uint32_t i = 1; i < h->asks->n_parts; i++)
        all &= has_heard(&h->asks->parts[i], h->upto);
    hearing_close(s, h);
    h->again.ns = s->now.ns + AGAIN_MS * MS_NS;
    return all;
}

void hearing_close(struct server *s, struct hearing *h)
{
    if (h->asks != NULL) gather_close(s, h->asks);
    h->asks = NULL;
}
