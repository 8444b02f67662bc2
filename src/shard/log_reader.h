/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a replica's log entries in order, from memory or else from the write-ahead log.
 *
 *      while (r.next.v <= applied.v && log_reader_peek(&r, raft, &payload)) {
 *          ...
 *          log_reader_advance(&r);
 *      }
 *      if (log_reader_wants_load(&r)) wal_read(...);      then log_reader_on_loaded()
 *
 * The reader's owner must keep the log from being truncated beyond `next`
 * (shard_log_truncation_limit()). */
#pragma once

#include "replication/raft/raft.h"
#include "wal/wal.h"

struct log_reader {
    struct log_index next; /* The entry that log_reader_peek() returns. */
    /* The payloads that were read from the write-ahead log, as blobs. The payload of
     * `next` begins at offset `loaded_at`. */
    struct buf loaded;
    size_t loaded_at;
    enum { LOAD_NONE = 0, LOAD_WANTED, LOAD_RUNNING, LOAD_FAILED } load;
};

/* Returns a reader that begins with the entry `first`. */
struct log_reader log_reader_new(struct mem *mem, struct log_index first);
void log_reader_free(struct log_reader *r);
/* Gets the effects of the entry r->next, which must exist. They are valid until the log or
 * the reader changes, and are empty for an entry that is no command. Returns false if the
 * entry must be loaded first. */
MUST_USE bool log_reader_peek(struct log_reader *r, const struct raft *raft, struct bytes *payload);
/* Moves to the next entry. */
void log_reader_advance(struct log_reader *r);
/* Returns true if the caller must now read entries from r->next on with wal_read(). Each read is
 * requested only once. */
bool log_reader_wants_load(struct log_reader *r);
/* Passes the result of wal_read() to the reader. If the entries are gone, r->load becomes
 * LOAD_FAILED. */
void log_reader_on_loaded(struct log_reader *r, const struct wal_read_result *done);
