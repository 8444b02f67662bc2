/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a request wait while a large value is verified. See value_wait.h. */
#include "route/request/value_wait.h"

#include "route/request/reply_flow.h"
#include "route/request/request_internal.h"

bool value_wait_continue(struct server *s, struct group_state *gs, struct request *r)
{
    const bool is_overdue = r->origin == FROM_PEER &&
                            s->now.ns >= r->created_at.ns + server_request_timeout_ns(s) / 4;

    if (is_overdue || !(group_state_is_leader(gs) || request_has_local_replica(s, gs))) {
        r->verification->has_ended = true;
        return false;
    }
    if (r->origin == FROM_CLIENT && r->queue != NULL) r->queue->paused_at = s->now;
    store_verify_value(shard_store(gs->shard), r->verification);
    /* Let the controller look for a healthy replica, in case the value is corrupt. */
    if (r->verification->has_ended) group_state_mark_dirty(s, gs);
    return !r->verification->has_ended;
}

void value_wait_begin_read(struct server *s, struct request *r)
{
    /* The client's later reads must not overtake this one (N2 in nearby.h). */
    if (r->origin == FROM_PEER) reply_flow_end_run(s, r);
    if (r->state != 0) request_leave_state(s, r);
    request_enter_state(s, r, REQUEST_WAITING);
}
