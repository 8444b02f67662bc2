/* SPDX-License-Identifier: Apache-2.0 */
/* The in-memory part of a Raft log. This file is internal to src/replication/raft.
 *
 *       base   first_in_memory                  last
 *         │  evicted  │        in memory          │
 *         ├───────────┼───────────────────────────┤
 *         └─ terms are known from base to last ───┘
 *
 * Entries up to `base` have been compacted. Evicted entries are still on disk, but only
 * their terms are in memory. Terms are run-length encoded, so the log needs one run per
 * leader, regardless of the number of entries.
 *
 * Entries are appended at the end and removed at either end: by truncation at the back,
 * and by eviction or compaction at the front. The log therefore uses two queues. Payloads
 * are stored in a queue of "chunks". Descriptors (struct raft_entry) are stored in a
 * queue of arrays called "pieces", so that a message can point directly at a slice of a
 * piece. Chunks and full-size pieces never move, so an append costs the same in a log of
 * any length. A payload that is in a reference-counted block (base/block.h) is not
 * copied; its chunk is empty and holds a reference to the block.
 *
 * The log owns the payloads and descriptors. Returned pointers are valid until the log
 * next changes. */
#pragma once

#include "replication/raft/raft.h"

/* LOG_SPARE_MAX is the number of empty payload buffers (chunks) kept for reuse.
 * LOG_SHRINK_STEP_BYTES is the number of bytes that one call to raft_log_shrink_idle() evicts from
 * memory.
 *
 * LOG_IDLE_BYTES is the size of the most recent entries that stay in memory even in an
 * idle Raft group. All groups share the write-ahead log, whose old files are deleted by
 * size, so a busy group can cause an idle group's entries to be deleted from disk.
 * Without the entries in memory, a follower that missed a single entry of the idle group
 * would need a snapshot. */
enum { LOG_SPARE_MAX = 4, LOG_IDLE_BYTES = 2048, LOG_SHRINK_STEP_BYTES = 4 << 20 };
/* Number of entry descriptors in one full-size descriptor array (piece). */
enum { LOG_PIECE_ENTRIES = MEM_SLAB_BYTES / sizeof(struct raft_entry) };
static_assert(LOG_PIECE_ENTRIES * sizeof(struct raft_entry) == MEM_SLAB_BYTES, "a piece is a part");

/* A run of consecutive log entries with the same term. The run starts at index `from` and
 * ends before the start of the next run. */
struct log_term_run {
    struct log_index from;
    struct term term;
};

struct log_chunk {
    struct log_chunk *next, *prev;
    /* The index of the first log entry whose payload is stored in this buffer. */
    struct log_index first;
    /* The reference-counted buffer that holds the large payload of entry `first`, or NULL
     * if the payloads are in `data`. */
    struct block *block;
    size_t cap, used;
    uint8_t data[];
};
/* The number of payload bytes that a full-size struct log_chunk holds. */
enum { LOG_CHUNK_BYTES = MEM_SLAB_BYTES - sizeof(struct log_chunk) };

struct raft_log {
    struct mem *mem;
    struct log_index base, last, first_in_memory;
    struct term base_term;

    struct log_term_run *runs;
    uint32_t runs_head, n_runs, runs_cap;

    /* The descriptors of the entries in memory, stored in one or more arrays called
     * pieces. The descriptor of log index first_in_memory is at position `head`, counted from
     * the start of the first piece. */
    union {
        /* Used if pieces_cap is 0: a single array of entries_cap descriptors (at most
         * LOG_PIECE_ENTRIES). */
        struct raft_entry *piece;
        /* Used if pieces_cap > 0: pointers to arrays of LOG_PIECE_ENTRIES descriptors each. */
        struct raft_entry **pieces;
    };
    uint32_t head, entries_cap, pieces_cap;

    struct log_chunk *oldest, *newest, *spare;
    uint32_t n_spare;
    /* The total size of the entries in memory: their payloads plus one struct raft_entry
     * each (raft_log_entry_bytes()). */
    uint64_t bytes;
};

/* Initializes an empty log whose first entry will be base + 1. */
void raft_log_init(struct raft_log *log, struct mem *mem, struct log_index base,
                   struct term base_term);
/* Frees the log's memory and leaves the log empty. */
void raft_log_free(struct raft_log *log);

/* Appends an entry and returns its index. If `block` is not NULL, the payload must be in
 * that block and is referenced instead of copied. */
struct log_index raft_log_append(struct raft_log *log, struct term term, enum raft_entry_kind kind,
                                 struct bytes payload, struct block *block);
/* Appends an entry of which only the term is recorded, like an old entry whose payload is
 * only on disk. The log must have no entries in memory. */
void raft_log_append_term_only(struct raft_log *log, struct term term);
/* Prepends the terms in `older` to `log`. The last index of `older` must be log->base, the index
 * just before the first entry of `log`. Frees the contents of `older`. */
void raft_log_prepend_terms(struct raft_log *log, struct raft_log *older);
/* Removes all entries after index `last`. */
void raft_log_truncate(struct raft_log *log, struct log_index last);
/* Evicts the oldest entries from memory until at most `bytes_max` bytes remain, but
 * evicts no entry after index `upto`. */
void raft_log_evict(struct raft_log *log, struct log_index upto, uint64_t bytes_max);
/* Reduces the memory use of an idle Raft group's log: evicts entries until at most
 * LOG_IDLE_BYTES remain in memory, and frees all spare capacity. To limit its running
 * time, one call evicts about LOG_SHRINK_STEP_BYTES bytes. Returns false if another call is
 * needed. */
MUST_USE bool raft_log_shrink_idle(struct raft_log *log);
/* Frees the payload buffers that hold no entries, and shrinks a nearly empty log. */
void raft_log_free_spare_chunks(struct raft_log *log);
/* Removes all entries up to and including index `base`, which must be between log->base
 * and log->last. */
void raft_log_compact(struct raft_log *log, struct log_index base);
/* Removes all entries, so that the next entry will be base + 1. */
void raft_log_reset(struct raft_log *log, struct log_index base, struct term base_term);

/* Returns the term of the entry at `index`, or 0 if `index` is outside base .. last. */
struct term raft_log_term(const struct raft_log *log, struct log_index index);
/* Returns the highest index, at most `index`, whose entry has a term of at most `term`.
 * If there is no such entry, returns log->base, the index just before the log's first
 * entry. */
struct log_index raft_log_find_conflict_by_term(const struct raft_log *log, struct log_index index,
                                                struct term term);
/* Returns the entry at `index`, or NULL if the entry is not in memory. */
const struct raft_entry *raft_log_entry(const struct raft_log *log, struct log_index index);
/* Returns the entry at `index` like raft_log_entry(), and sets *n to the number of entries that
 * are contiguous in memory from there. The log is stored in several arrays, so more
 * entries may follow after those *n. */
const struct raft_entry *raft_log_slice(const struct raft_log *log, struct log_index index,
                                        uint64_t *n);
/* Returns the number of bytes that an entry with this payload counts towards memory
 * limits: the payload's length plus the size of struct raft_entry. */
uint64_t raft_log_entry_bytes(struct bytes payload);

/* Checks the consistency of the data structure and aborts on failure. */
void raft_log_check_invariants(const struct raft_log *log);
