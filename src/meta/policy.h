/* SPDX-License-Identifier: Apache-2.0 */
/* policy - a keyspace's promises: MODE and its options, as docs/guarantees.md explains
 * them.
 *
 *     struct policy p = policy_default(MODE_RAFT);
 *     if (!policy_parse(&p, true, args, n_args, &why)) ...      `why` is the error's text
 */
#pragma once

#include "base/buf.h"

enum policy_mode { MODE_PRIMARY = 1, MODE_RAFT, MODE_PAXOS, MODE_MULTI, MODE_END };
enum policy_read { READ_LINEARIZABLE = 1, READ_LEASE, READ_LEADER, READ_ANY, READ_END };
enum policy_durability { DURABILITY_FSYNC = 1, DURABILITY_MEMORY, DURABILITY_END };
enum policy_failover { FAILOVER_AUTO = 1, FAILOVER_MANUAL, FAILOVER_END };
enum { ACK_ASYNC = 0, ACK_ALL = 255 }; /* else the number of followers */
/* Of MODE multi; 0 in the others. */
enum policy_conflict {
    CONFLICT_CRDT = 1,
    CONFLICT_LWW,
    CONFLICT_SIBLINGS,
    CONFLICT_MERGE,
    CONFLICT_END
};

struct policy {
    enum policy_mode mode;
    enum policy_read read;
    enum policy_durability durability;
    enum policy_failover failover;
    uint8_t ack;
    uint8_t replicas, learners;
    uint16_t shards;
    uint64_t maxlag_ms;
    uint64_t maxmemory_bytes;
    enum policy_conflict conflict;
    bool strict;
    /* DATABASE: it holds all keys of that database, and its name is no prefix.  Of the other keyspaces
     * default has the number for all: meta_database_of(). */
    bool numbered;
    uint8_t database;
    /* Of CONFLICT merge, else empty.  Borrowed: from what the policy was read from; in the view
     * (meta.h) it is the view's, and good until the next meta_apply(). */
    struct bytes script;
};

enum { POLICY_REPLICAS_MAX = 5, POLICY_LEARNERS_MAX = 8, POLICY_SHARDS_MAX = 1024 };
#define POLICY_MAXLAG_MAX INT64_C(31536000000) /* ms: a year */

struct policy policy_default(enum policy_mode mode);
/* Reads "MODE raft SHARDS 8 ..." into p, which holds what the options change.  On refusal
 * returns false and writes an error reply's text (code first) to `why`. */
MUST_USE bool policy_parse(struct policy *p, bool create, const struct bytes *args,
                           uint32_t n_args, struct buf *why);
/* As options in the order of the spec: "MODE raft REPLICAS 3 ...". */
void policy_print(struct buf *out, const struct policy *p);
/* The leader has to prove this before it answers a read. */
enum policy_read policy_read_at_leader(const struct policy *p);
const char *policy_mode_name(enum policy_mode mode);
const char *policy_read_name(enum policy_read read);
const char *policy_durability_name(enum policy_durability durability);
const char *policy_failover_name(enum policy_failover failover);
const char *policy_conflict_name(enum policy_conflict conflict);
void policy_encode(struct buf *out, const struct policy *p);
MUST_USE bool policy_decode(struct cursor *in, struct policy *out);
