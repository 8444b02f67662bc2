/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a request wait while a large value for its reply is verified
 * (store/readers/verification.h). If the value is corrupt, the next evaluation finds the key in
 * quarantine, and the request goes to a healthy replica.
 *
 * The wait does not count toward the timeouts of a local client. The server that has forwarded
 * a request does not know of the wait, so a forwarded request waits for at most a quarter of
 * the request timeout. */
#pragma once

#include "route/request/request.h"
#include "store/readers/verification.h"

/* Returns whether the verification of a large value for the request's reply is still running. */
static inline bool value_wait_is_pending(const struct request *r)
{
    return UNLIKELY(r->verification != NULL) && !r->verification->has_ended;
}
/* Continues the pending verification of `r`. Returns whether `r` must keep waiting. */
bool value_wait_continue(struct server *s, struct group_state *gs, struct request *r);
/* Makes a follower read wait, because evaluating the read has started the verification of a large
 * value or a background disk read. */
void value_wait_begin_read(struct server *s, struct request *r);
