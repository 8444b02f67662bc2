/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the import's replication link from changing how the source behaves.
 *
 * Redis treats every PSYNC connection as a replica. The link never acknowledges a real offset
 * (handshake.h), so WAIT, WAITAOF and FAILOVER do not count it. Three effects remain, which no
 * message on the link can prevent. The watch reads INFO on a second connection to find them:
 *
 *   min-replicas-to-write counts the link    the link is closed, and moves to a real replica
 *   SHUTDOWN waits for the link              the link is closed after the last command
 *   FAILOVER starts without a real replica   the FAILOVER is aborted, because it pauses the
 *                                            writers and could never end */
#pragma once

#include "migrate/source/source.h"

/* A zeroed watch is ready for use. */
struct source_watch {
    struct import_source connection;
    uint64_t polled_ms;
    bool has_failed; /* The last poll got no reply. */
    bool has_reported_failover;
};

/* Polls the server of `link` if a poll is due. Returns false, and sets the link's error, if the
 * link must be closed. `received` is the offset after the last received command, or UINT64_MAX
 * during a snapshot. An idle link is polled more often, because SHUTDOWN and FAILOVER pause the
 * writers. */
MUST_USE bool source_watch_poll(struct source_watch *w, struct import_source *link,
                                uint64_t received, bool is_idle);
/* Closes the watch's connection, and makes the watch ready for another link. */
void source_watch_reset(struct source_watch *w);
