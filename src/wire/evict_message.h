/* SPDX-License-Identifier: Apache-2.0 */
/* The body of MESSAGE_EVICT, with which servers share a limit on the data size
 * (server/evict_balance.h). The body begins with
 *
 *    u8 kind   u64 round   u32 keyspace id, or EVICT_POOL_SERVER
 *
 * and continues according to the kind. The structs below explain the fields.
 *
 *    GET_SIZES, GET_SCORES   no further fields
 *    SUMMARIES   for each shard:
 *                  u32 group  u8 policy  u8 is_exhausted  u64 taken_at  u64 ordered_bytes
 *                  varint bytes  varint keys  u8 n_points
 *                  for each point: i64 score  varint bytes
 *                  varint pending_bytes
 *    ORDERS      for each shard:
 *                  u32 group  u64 maxmemory_bytes  u64 summary_at  u64 ordered_bytes
 *                  u64 floor_bytes  i64 score_min */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum evict_message_kind {
    EVICT_GET_SIZES = 1, /* Requests summaries without points. */
    EVICT_GET_SCORES,    /* Requests summaries with points. */
    EVICT_SUMMARIES,
    EVICT_ORDERS,
    EVICT_MESSAGE_KIND_END,
};

/* Stands for all keyspaces that have an eviction policy but no MAXMEMORY. */
#define EVICT_POOL_SERVER UINT32_MAX
/* The limits on scores and sizes, which keep their sums and differences from overflowing. */
#define EVICT_SCORE_MAX (INT64_C(1) << 61)
#define EVICT_SCORE_MIN (-EVICT_SCORE_MAX)
#define EVICT_BYTES_MAX (UINT64_C(1) << 48)
enum { EVICT_POINTS_MAX = 12 };

/* The keys with at least this score (shard/evict/score.h) have about this data size. */
struct evict_point {
    int64_t score;
    uint64_t bytes;
};

/* A shard's size and its candidates for eviction, as seen by the replica that evicts. */
struct evict_summary {
    struct group_id group;
    uint8_t policy;          /* An enum evict_policy, which the receiver must validate. */
    bool is_exhausted;       /* The policy may evict none of the shard's keys. */
    struct instant taken_at; /* By the clock of the sender. */
    /* The sum of all orders so far, and the part that has not been evicted yet. */
    uint64_t ordered_bytes, pending_bytes;
    uint64_t bytes, keys; /* The data size, which includes `pending_bytes`, and the keys. */
    /* The scores descend and the sizes ascend. The points exclude `pending_bytes`. */
    uint8_t n_points;
    struct evict_point points[EVICT_POINTS_MAX];
};

/* Asks a shard to evict. The order raises the `ordered_bytes` of a summary, instead of giving an
 * amount, so that the orders of several servers for the same excess do not add up. */
struct evict_order {
    struct group_id group;
    uint64_t maxmemory_bytes;  /* The keyspace's MAXMEMORY as the sender knows it, or 0. */
    struct instant summary_at; /* The `taken_at` of the summary. */
    uint64_t ordered_bytes;
    uint64_t floor_bytes; /* Eviction stops at this data size, which deletes may reach first. */
    int64_t score_min;    /* Keys with a lower score stay. */
};

struct evict_message {
    enum evict_message_kind kind;
    uint64_t round; /* Identifies a request. The reply repeats the number. */
    uint32_t pool;
    struct cursor rows; /* Points into the input. */
};

/* Appends the header. The caller then appends the rows. */
void evict_message_put_header(struct buf *out, const struct evict_message *m);
void evict_message_put_summary(struct buf *out, const struct evict_summary *summary);
void evict_message_put_order(struct buf *out, const struct evict_order *order);

/* Decodes the header and validates all rows. Returns false if the message is malformed. */
MUST_USE bool evict_message_decode(struct bytes in, struct evict_message *out);
/* These read the next row, and return false at the end or if the row is malformed. */
bool evict_message_next_summary(struct cursor *rows, struct evict_summary *out);
bool evict_message_next_order(struct cursor *rows, struct evict_order *out);
