/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the side effects of an administrative command that the operator may not expect:
 * keys that leave their regions or are evicted, locks and scripts that stop working, weaker
 * guarantees, and keyspaces that become unwritable.
 *
 * A warning is one sentence that ends with a newline. controller/reconcile/warnings.h reports the
 * warnings to clients and to the event log. */
#pragma once

#include "meta/meta.h"

/* The keyspace options that apply to a set of keys before and after a KEYSPACE command. */
struct keyspace_transition {
    enum { TRANSITION_CREATE = 1, TRANSITION_ADOPT, TRANSITION_ALTER, TRANSITION_DROP } kind;
    struct meta_text name; /* The keyspace that the command names. */
    /* The keyspace that is responsible for the keys now: `default` for CREATE and ADOPT. */
    uint32_t source;
    /* After a DROP, the options of `default` apply. Do not use the `script` field of either
     * policy. */
    struct policy before, after;
};

/* How clients use the keyspace keyspace_transition.source, summed over the servers. */
struct keyspace_activity {
    uint64_t keys, data_bytes;
    bool is_size_known; /* `data_bytes` is valid. */
    uint64_t locks;     /* The held locks that the transition affects. */
    bool uses_locks;    /* A lock has been granted in the keyspace at some time. */
    /* The number of requests that must run on a single shard but had keys in several hash slots.
     * For CREATE and ADOPT, this only says whether such a request used the new keyspace's
     * prefix. */
    uint64_t cross_slot_requests;
    /* A request that must run on a single shard had keys both with and without the new keyspace's
     * prefix. */
    bool is_prefix_mixed;
    bool is_feed_read;
};

/* Appends the warnings that follow from the metadata alone, for any KEYSPACE or SERVER
 * command. Returns true and fills `transition` if warnings_for_activity() may find more. */
bool warnings_for_command(const struct meta *m, const struct bytes *args, uint32_t n_args,
                          struct keyspace_transition *transition, struct buf *out);
/* Appends the warnings that depend on the keys, locks and requests in the keyspace t->source. */
void warnings_for_activity(const struct keyspace_transition *t, const struct keyspace_activity *a,
                           struct buf *out);
/* Appends the warnings for a SWAPDB. */
void warnings_for_swapdb(const struct meta *m, const uint32_t databases[2], struct buf *out);
