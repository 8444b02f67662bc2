/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the one sentence that summarizes the health of a cluster, for the diagnosis and the event
 * log. */
#pragma once

#include "meta/meta.h"

#define HEALTH_META_NAME "(meta)" /* The name of the meta shard among the keyspaces. */
/* The cause of a row whose replicas are unreachable. The headline names the servers instead. */
#define HEALTH_CAUSE_UNREACHABLE "replicas are unreachable"
#define HEALTH_CAUSE_MAXMEMORY "a keyspace has reached its MAXMEMORY"
/* The next three causes follow "server NAME ". */
#define HEALTH_CAUSE_HUNG_DISK "has a disk that does not respond"
#define HEALTH_CAUSE_FULL_DISK "has a full disk"
#define HEALTH_CAUSE_NO_MEMORY "is at its memory limit"
#define HEALTH_CAUSE_UNREPAIRABLE "data is corrupt, and no replica can repair it"
enum { HEALTH_SUMMARY_MAX = 1200, HEALTH_CAUSE_MAX = 200, UTC_TEXT_MAX = 48 };

/* The values are also the exit codes of `sennit status`. */
enum health_level {
    HEALTH_OK = 0, /* The keyspace is writable and tolerates a server failure. */
    /* The keyspace is writable but tolerates no failure, or is being created or
     * dropped. */
    HEALTH_AT_RISK = 1,
    HEALTH_UNWRITABLE = 3, /* The keyspace is not writable. */
};

/* The health of one keyspace, without the explanation and the advice. */
struct health_row {
    /* The keyspace id, or 0 for the meta shard. Must be first, for sort_compare_u32(). */
    uint32_t keyspace;
    char name[META_NAME_MAX + 1];
    enum health_level level;
    bool readable, writable;
    bool is_mirror; /* `writable` then refers to the writes of the source, not those of clients. */
    /* Number of further servers, whichever they are, that can fail while writes continue.
     * -1 if unknown. */
    int32_t failures_left;
    /* Number of server failures that writes would tolerate if all servers were up. -1 if
     * unknown. */
    int32_t failures_max;
    uint64_t cause_hash;    /* A hash of the explanation, or 0 if nothing is wrong. */
    struct group_id shard;  /* The least healthy shard, which the row describes. */
    struct wall_time since; /* When the keyspace entered this state, or 0 if unknown. */
    /* A short clause for the headline, such as "the disk of s1 is full". Empty if nothing has
     * failed. */
    char cause[HEALTH_CAUSE_MAX];
};

/* Orders rows for qsort(), with the least healthy first. */
int health_row_compare(const void *a, const void *b);
/* Returns whether a keyspace would tolerate no failure even with all its servers running.
 * That follows from the configuration, so it is not a problem. */
bool health_is_limited_by_config(const struct health_row *row);
/* Returns whether two keyspaces have the same health for the same reason. */
bool health_is_same(const struct health_row *a, const struct health_row *b);

/* Writes `sentence`, which describes rows[0], and adds the names of the other keyspaces
 * among the `n` rows that have the same problem. */
void health_describe_problem(const struct health_row *rows, uint32_t n, struct bytes sentence,
                             char out[HEALTH_SUMMARY_MAX]);
/* Returns a clause that says which keyspaces clients can write to, given that all `rows` work. */
const char *health_describe_writability(const struct health_row *rows, uint32_t n);
/* Writes the summary of a cluster. `rows` is sorted and not empty, and `sentence`
 * describes rows[0]. */
void health_summarize_cluster(const struct health_row *rows, uint32_t n, struct bytes sentence,
                              char out[HEALTH_SUMMARY_MAX]);

/* Returns the offset of the `sennit cluster` or `sennit keyspace` command with which `advice` ends.
 * Returns the length of `advice` if there is no such command that connects to a server. */
size_t health_find_advice_command(const char *advice);

/* Formats `time` as "03:02 UTC", with the date if `time` is more than 12 hours before
 * `now`. The reader may be in any time zone, and the server log also uses UTC. Returns
 * `out`. */
const char *timestamp_format_time(struct wall_time time, struct wall_time now,
                                  char out[UTC_TEXT_MAX]);
