/* SPDX-License-Identifier: Apache-2.0 */
/* The entries of a Raft log. */
#pragma once

#include "base/block.h"
#include "base/ids.h"

enum raft_entry_kind {
    RAFT_NOOP = 1, /* The empty entry with which a leader starts its term. */
    RAFT_COMMAND,  /* A state machine command, opaque to the core. */
    RAFT_CONFIG,   /* A cluster configuration; see raft_config_encode(). */
};

struct raft_entry {
    struct log_index index;
    struct term term;
    enum raft_entry_kind kind;
    /* In an entry returned by the core, the payload is valid until the log next
     * changes. */
    struct bytes payload;
    /* The reference-counted block that holds a large payload, or NULL. Take a reference
     * to keep the payload without copying. */
    struct block *block;
};

/* A request to read entries from disk, for a follower that needs entries that the leader
 * no longer has in memory. */
struct raft_load {
    struct log_index from, upto;
    uint64_t bytes_max;
};
