/* SPDX-License-Identifier: Apache-2.0 */
/* The cursor of a MODE paxos change feed (feed_entry.h), and its text form, the entry id.
 *
 * The id is 0-DIGITS during a snapshot, and otherwise 1-DIGITS. DIGITS is the format number 2,
 * followed by these bytes, with three digits each:
 *
 *      varint epoch, varint time_ms, varint scan position plus 1 or 0 outside a snapshot,
 *      u8 count, and for each witness varint server id, varint log id, varint log index,
 *      varint offset,
 *      u32 checksum of the preceding bytes and the shard's group id */
#pragma once

#include "data/item.h"
#include "replication/paxos/witness.h"

struct paxos_feed_cursor {
    uint64_t epoch;  /* Of the member list that the witnesses belong to. */
    int64_t time_ms; /* When the last comparison began or read keys. Never decreases. */
    /* A snapshot scans the keys and then the request ids. It continues at `scan_position`. */
    bool is_in_snapshot;
    struct key_position scan_position;
    struct paxos_witnesses witnesses; /* The first one has served the last entry. */
    /* The first witness has also reported its next log entry up to this byte. */
    uint64_t offset;
};

/* Appends the id of `c`, a cursor of the shard `group`. */
void paxos_feed_cursor_format(struct buf *out, const struct paxos_feed_cursor *c,
                              struct group_id group);
/* Parses an id. Returns false if the id is malformed or belongs to another shard. */
MUST_USE bool paxos_feed_cursor_parse(struct mem *mem, struct bytes id, struct group_id group,
                                      struct paxos_feed_cursor *out);
