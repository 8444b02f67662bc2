/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the meta leader for its log position. See meta_position.h. */
#include "controller/meta_position.h"

struct request *meta_position_request(struct server *s)
{
    return request_new_leader_check(s, (struct group_id){META_GROUP});
}
