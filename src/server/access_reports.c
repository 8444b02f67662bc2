/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and receives the followers' reports of their reads. See access_reports.h. */
#include "server/access_reports.h"

#include "shard/evict/access.h"
#include "shard/evict/evictor.h"

/* A follower sends its report of read keys as soon as the report has this size, without waiting for
 * the periodic sweep. A busy cache may replace many of its keys within those 100 ms. */
enum { SEND_EARLY_BYTES = 4 << 10 };

void access_reports_send(struct server *s, struct group_state *gs, bool is_sweep)
{
    const struct bytes report = gs->shard != NULL ? shard_access_report(gs->shard)
                                                  : (struct bytes){NULL, 0};

    if (report.len == 0) return;
    if (!is_sweep && report.len < SEND_EARLY_BYTES) {
        group_state_mark_active(s, gs);
        return;
    }
    const struct server_id evictor = shard_expected_evictor(gs->shard);
    const bool may_send = s->meta.cluster.feature_level >= META_FEATURE_EVICT && evictor.v != 0 &&
                          evictor.v != s->identity.server.v;
    struct buf *body = may_send ? peer_message_begin(s, evictor, gs->group, MESSAGE_ACCESSES)
                                : NULL;
    if (body != NULL) {
        buf_put(body, report.at, report.len);
        peer_message_end(s, evictor);
    }
    shard_access_report_clear(gs->shard);
}

bool access_reports_receive(struct server *s, const struct peer_message *message)
{
    struct shard *replica = server_find_replica(s, message->group);

    if (!access_report_is_valid(message->body)) return false;
    if (replica != NULL) shard_access_report_apply(replica, message->body, s->now);
    return true;
}
