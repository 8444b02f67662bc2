/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers why TLS fails between two servers, so that the log and the health reports name the
 * certificate as the cause instead of the network.
 *
 * A server learns the cause from its own connection attempts, because an incoming connection that
 * fails has not identified its server. A server with broken links (links.h) also reports its
 * failures to the other servers. Nothing but these explanations depends on a failure. */
#pragma once

#include "peer/peer.h"

enum { TLS_FAILURE_TEXT_MAX = 400 };

struct tls_failure_text {
    char cause[TLS_FAILURE_TEXT_MAX]; /* Such as "s1 does not trust the authority of ...". */
    char advice[TLS_FAILURE_TEXT_MAX];
};

/* Returns whether TLS is known to fail between servers `a` and `b`, and explains the failure in
 * `*out` if so. */
bool tls_failure_between(const struct server *s, struct server_id a, struct server_id b,
                         struct tls_failure_text *out);
/* Records and logs how a direct connection that this server opened to `p` has ended. */
void tls_failure_record(struct server *s, struct peer *p, enum peer_tls_failure failure);
/* Appends the body of a TLS_FAILURES message, which lists this server's failures. */
void tls_failure_put_report(const struct server *s, struct buf *out);
/* Stores another server's report of its failures. */
peer_message_fn tls_failure_on_message;
