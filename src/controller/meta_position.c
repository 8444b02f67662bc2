/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the meta leader for its log position. See meta_position.h. */
#include "controller/meta_position.h"

/* A WATCH without keys replies with the log position, after the leader has confirmed its
 * leadership. */
struct request *meta_position_request(struct server *s)
{
    struct request *r = request_new(s, FORWARD_WATCH, (struct group_id){META_GROUP}, 2);

    forward_encode(&r->body, &(struct forward){.kind = FORWARD_WATCH, .resp_version = 2});
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    return r;
}
