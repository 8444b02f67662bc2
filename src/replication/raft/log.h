/* SPDX-License-Identifier: Apache-2.0 */
/* log - the entries of one group's log that lie in memory, and the terms of all of it.
 *
 *      base        mem_first                    last
 *        │  evicted  │        in memory          │
 *        ├───────────┼───────────────────────────┤
 *        └─ terms are known from here to last ───┘
 *
 * Entries come in at the end and go from either end: truncated by a new leader, evicted
 * or compacted at the front.  So payloads lie in a queue of chunks, and the descriptors in
 * a queue of pieces, a slice of which can be a message as it stands.  None of them ever moves,
 * so an append costs the same in a log of any length.  A payload in a block is not copied:
 * its chunk is empty and refers to the block.
 *
 * Terms    are kept as runs: a log of a million entries has as many runs as it had leaders.
 * Owner    the log owns payloads and descriptors; what it gives out is good until it changes.
 * Internal to src/replication/raft.
 */
#pragma once

#include "replication/raft/raft.h"

/* REST: a log keeps so much in memory in any case, if it is applied.  The files are cut
 * by the bytes that all groups write: without the rest, a follower that missed one entry
 * of an idle group beside a busy one would need a snapshot. */
enum { LOG_SPARE_MAX = 4, LOG_REST_BYTES = 2048, LOG_REST_STEP = 4 << 20 };
enum { LOG_PIECE = MEM_PART / sizeof(struct raft_entry) }; /* descriptors in a piece */
static_assert(LOG_PIECE * sizeof(struct raft_entry) == MEM_PART, "a piece is a part");

struct log_run {
    struct log_index from;
    struct term term;
};

struct log_chunk {
    struct log_chunk *next, *prev;
    struct log_index first; /* the first entry whose payload lies here */
    struct block *block;    /* the whole payload of `first`; NULL: it lies in data */
    size_t cap, used;
    uint8_t data[];
};
enum { LOG_CHUNK_BYTES = MEM_PART - sizeof(struct log_chunk) }; /* the usual cap */

struct log {
    struct mem *mem;
    struct log_index base, last, mem_first;
    struct term base_term;

    struct log_run *runs;
    uint32_t runs_head, n_runs, runs_cap;

    /* Descriptors; mem_first is the one at `head`, counted from the front of the first piece. */
    union {
        struct raft_entry *piece;   /* the only one, of entries_cap up to LOG_PIECE */
        struct raft_entry **pieces; /* with pieces_cap > 0 */
    };
    uint32_t head, entries_cap, pieces_cap;

    struct log_chunk *oldest, *newest, *spare;
    uint32_t n_spare;
    uint64_t bytes; /* payloads and descriptors in memory */
};

void log_init(struct log *log, struct mem *mem, struct log_index base,
              struct term base_term);
void log_free(struct log *log);

/* With a block, the payload lies in it and is not copied. */
struct log_index log_append(struct log *log, struct term term, enum raft_entry_kind kind,
                            struct bytes payload, struct block *block);
/* One that is only known by its term.  Nothing of the log may lie in memory. */
void log_pass(struct log *log, struct term term);
/* `before`, which is freed, ends where `log` begins: from now on it is a part of it. */
void log_reach_back(struct log *log, struct log *before);
void log_truncate(struct log *log, struct log_index last); /* entries above `last` go */
void log_evict(struct log *log, struct log_index upto, uint64_t bytes_max);
/* Nothing but LOG_REST_BYTES stays in memory, nor room for what comes.  False: there is more than
 * a turn may take the time for, and the next one has to go on. */
MUST_USE bool log_rest(struct log *log);
void log_compact(struct log *log, struct log_index base); /* within base .. last */
void log_reset(struct log *log, struct log_index base, struct term base_term);

/* 0 outside base .. last. */
struct term log_term_at(const struct log *log, struct log_index index);
/* The largest index up to `index` whose term is at most `term`; the base if there is
 * none. */
struct log_index log_find_term(const struct log *log, struct log_index index,
                               struct term term);
/* The entry in memory, or NULL. */
const struct raft_entry *log_at(const struct log *log, struct log_index index);
/* The same, with the ones after it that lie behind it: *n in all.  The rest is another slice. */
const struct raft_entry *log_slice(const struct log *log, struct log_index index,
                                   uint64_t *n);
/* An entry of this payload counts for so much in every bound that is in bytes. */
uint64_t log_cost(struct bytes payload);

void log_verify(const struct log *log);
