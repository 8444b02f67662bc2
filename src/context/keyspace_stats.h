/* SPDX-License-Identifier: Apache-2.0 */
/* The counters that this server keeps for each keyspace. They only grow: CONFIG RESETSTAT
 * does not change them.
 *
 * Requests and errors are counted by the server that the client is connected to
 * (route/calls.h). Lookups, elections and the like are counted by the replica where
 * they happen. Each replica points directly to the counters of its keyspace, so counting
 * needs no lookup and no memory per shard.
 *
 * In the metrics, the KEYSPACE_LABELS_MAX oldest keyspaces have their own label, and the
 * rest share the label "(other)". A keyspace leaves "(other)" when it is dropped, or when
 * an older keyspace is. Its counts then stay in the sum, because Prometheus would take a
 * falling counter for a restart. */
#pragma once

#include "base/hmap.h"
#include "base/private_text.h"
#include "base/stats/histogram.h"
#include "data/usage/usage.h"
#include "shard/types.h"

struct server;

enum { KEYSPACE_LABELS_MAX = 200, ERROR_LABELS = 37 };

/* The error codes that the server uses, sorted. The last label is "(other)", for the
 * codes that scripts invent. */
extern const char *const error_labels[ERROR_LABELS];

/* Every field is a uint64_t counter (base/stats/counters.h). */
struct keyspace_stats {
    struct duration_histogram reads, writes;
    uint64_t errors[ERROR_LABELS];
    /* Number of writes to keys that a failover rolled back on this server. */
    uint64_t discarded_writes;
    /* Number of requests that have keys in different hash slots, and that would fail if those slots
     * were in different shards (route/cross_slot.h). */
    uint64_t cross_slot_requests;
    uint64_t feed_requests; /* Requests on the streams of the change feed. */
    struct shard_counts shards;
};

/* A set of key prefixes, with one bit for each hash value. */
struct prefix_filter {
    uint8_t bits[1024];
};

struct keyspace_stats_table {
    struct hmap by_id; /* Maps a keyspace id to its counters, created on first use. */
    struct keyspace_stats meta;
    /* The counts that belong to no existing keyspace: the errors of commands without
     * keys, and the shard counts of dropped keyspaces. */
    struct keyspace_stats unattributed;
    /* The counts of the keyspaces that used to have the metrics label "(other)", as of the time
     * when they left that label. */
    struct keyspace_stats former_other;
    /* Keyspaces with a higher id than this share the metrics label "(other)". 0 if no keyspace has
     * that label. */
    uint32_t last_labelled;
    /* meta.version_non_shard and meta.n_shards at the last keyspace_stats_on_meta_change(). */
    uint64_t version;
    uint32_t n_shards;
    /* The prefixes of keys in keyspace `default` that route/cross_slot.h has noted. */
    struct prefix_filter cross_slot_prefixes, mixed_prefixes;
    struct usage_table usage; /* controller/preview/commands.c selects its commands. */
};

/* Returns the counters of a keyspace, or of the meta shard if `keyspace` is 0. The
 * counters of an unknown keyspace are all 0. */
const struct keyspace_stats *keyspace_stats_of(const struct server *s, uint32_t keyspace);
/* Returns the counters to update for a keyspace. If the keyspace is 0 or does not exist,
 * returns the counters that belong to no keyspace. The result is valid until the next
 * keyspace_stats_on_meta_change(). */
struct keyspace_stats *keyspace_stats_for_update(struct server *s, uint32_t keyspace);
/* Works like keyspace_stats_for_update(), for the keyspace of a shard or the meta shard. */
struct keyspace_stats *keyspace_stats_of_group(struct server *s, struct group_id group);

/* Counts `n` error replies with the error code `code`, such as "NOLEADER". */
void keyspace_stats_add_errors(struct keyspace_stats *k, struct bytes code, uint64_t n);
/* Returns whether the viewer may see the code of another client's error. A code that the server
 * does not use comes from a script, and may be the start of a value. */
bool may_see_error_code(struct viewer viewer, struct bytes code);
/* Returns the number of errors with any code. */
uint64_t keyspace_stats_total_errors(const struct keyspace_stats *k);
/* Returns the number of MODE multi conflicts under any conflict policy. */
uint64_t keyspace_stats_total_conflicts(const struct keyspace_stats *k);
/* Returns the sum of the shard counts of all keyspaces, including dropped ones. */
struct shard_counts keyspace_stats_shard_total(const struct server *s);

/* Returns whether the keyspace has the label "(other)" in the metrics. */
static inline bool keyspace_has_other_label(const struct keyspace_stats_table *t, uint32_t keyspace)
{
    return t->last_labelled != 0 && keyspace > t->last_labelled;
}

/* Points each local replica to the counters of its keyspace, and frees the counters of
 * dropped keyspaces. Call this after the cluster metadata has changed. */
void keyspace_stats_on_meta_change(struct server *s);
/* Initializes the counters of a new server. */
void keyspace_stats_init(struct server *s);
/* Frees all counters. */
void keyspace_stats_free(struct server *s);
