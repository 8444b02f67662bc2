/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the servers that can relay traffic within a quorum. See quorum.h. */
#include "admin/health/quorum.h"

#include "peer/links.h"

bool quorum_may_relay(const struct server *s, struct server_id via, struct server_id x,
                      struct server_id y)
{
    return via.v != x.v && via.v != y.v && links_relay_between(s, via, x).v == 0 &&
           links_relay_between(s, via, y).v == 0;
}
