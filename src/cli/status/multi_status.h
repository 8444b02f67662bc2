/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes MODE multi replication for `sennit status` and `sennit keyspace`. A site is
 * one server's replica of a MODE multi shard.
 *
 * Two summaries are computed from SHARD LIST. The first gives the backlog between each
 * pair of servers, summed over all shards. The second gives a keyspace's numbers of
 * conflicts and of tombstones that await removal.
 *
 * All texts point into the reply, which must outlive the summaries. */
#pragma once

#include "base/buf.h"
#include "cli/status/table.h"

struct site_backlog {
    struct bytes from, to;
    /* Number of writes that server `from` has and server `to` lacks, or -1 if unknown. */
    int64_t writes;
    /* The largest replication lag from server `from` to server `to` in any shard, and the
     * total bytes sent in that direction. */
    int64_t lag_ms, bytes_sent;
};

struct site_backlogs {
    struct site_backlog *pairs;
    uint32_t n;
};

/* Adds to *s the MODE multi replication backlog between each pair of servers, from the SHARD LIST
 * reply `shards`. If `only_server` is not empty, only the rows of the server with that name are
 * used. */
void site_backlogs_collect(struct site_backlogs *s, const struct resp_value *shards,
                           struct bytes only_server);
/* Frees the list of server pairs that site_backlogs_collect() built. */
void site_backlogs_free(struct site_backlogs *s);
/* Prints an empty line and a table of the backlogs, if there are any. If there are many pairs,
 * those without a backlog need `screen->all`. */
void site_backlogs_print(const struct site_backlogs *s, struct screen *screen);
/* Appends the MODE multi replication backlogs to a JSON document, as an array. */
void site_backlogs_add_json(struct buf *doc, const char *name, const struct site_backlogs *s);

struct multi_keyspace_totals {
    int64_t conflicts, conflicts_last_minute, tombstones, tombstone_age_ms;
    /* The server that must still confirm the deletes before their tombstones can be
     * removed, or empty. */
    struct bytes waits_for;
};
/* Returns the conflict and tombstone totals of `keyspace` from a SHARD LIST reply. */
struct multi_keyspace_totals sum_conflicts_and_tombstones(const struct resp_value *shards,
                                                          struct bytes keyspace);

/* Prints the reply to CONFLICTS as a table. */
void conflicts_print_table(const struct resp_value *conflicts, FILE *out, bool coloured);
/* Prints the reply to CONFLICTS as a JSON array. */
void conflicts_print_json(const struct resp_value *conflicts, FILE *out);
