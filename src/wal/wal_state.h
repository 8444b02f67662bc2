/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the write-ahead log, and the functions that its files share. wal.h
 * defines the terms. A batch is a set of records that are written together. The batch
 * `gather` collects new records, while the batch `flight` is being written (in flight).
 * The following invariants of struct wal hold between calls:
 *
 *  W1  The segments in use are numbered without a gap, oldest first.
 *  W2  A segment starts where the previous one ends. The log ends where the last
 *      segment ends.
 *  W3  durable <= written <= submitted <= end. A record is appended, submitted to the
 *      host for writing, written and synced, in that order.
 *  W4  At most one batch is in flight, and it ends at `submitted`. After a failed write
 *      or sync (`stuck`), that batch may have no outstanding file operations.
 *  W5  The batch `gather` covers [submitted, end) plus any segment headers, without gaps.
 *      Record bodies in shared buffers (blocks) are not copied into the batch's bytes.
 *  W6  Only the newest segments can lack a file. Every segment that the batch in
 *      flight writes to has a file.
 *  W7  A group's sparse index (struct wal_place) strictly increases in log index and LSN.
 *  W8  No file operation is issued after `failed` is set.
 *  W9  A file has exactly one role: segment in use, kept for reuse, or awaiting removal.
 *  W10 Submitted data stays in memory until it is durable: in `syncing`, `unsynced` or
 *      `flight`. */
#pragma once

#include "base/hmap.h"
#include "wal/wal_format.h"
#include "wal/wal_time.h"

/* One item of a Raft group's sparse index, which maps log indexes to WAL positions: the
 * entry `index` is stored at `lsn`. A read of older entries starts scanning at such an
 * item. */
struct wal_place {
    uint64_t index;
    uint64_t lsn;
};

struct wal_group {
    struct group_id id;
    bool has_state, has_base;
    struct term state_term, base_term;
    struct log_index state_index, base_index;
    /* Bodies of the group's latest WAL_STATE record (its vote) and WAL_BASE record (the
     * start of its log). */
    struct buf state, base;
    /* The Raft group no longer needs its entries up to this log index; see
     * wal_release(). */
    uint64_t released;
    uint64_t last; /* Index of the newest entry, or 0 if there is none. */
    /* The group's entries in segments whose number is below this are obsolete. */
    uint64_t since_seq;
    /* Segment and index of the group's latest log truncation. In earlier segments, the
     * entries from `cut_index` on are obsolete. */
    uint64_t cut_seq, cut_index;
    /* A counter value that is renewed whenever the group's Raft log is truncated, so that
     * a wal_read() in progress knows to restart. */
    uint64_t changes;
    /* The number of the newest segment that has an entry of this group, or 0. That
     * segment's array `needs` lists the groups that have entries in it, and `slot` is
     * this group's index in the array. */
    uint64_t slot_seq;
    size_t slot;
    /* Number of entries appended since the last item was added to `places`, the sparse
     * index from the group's log indexes to WAL positions. */
    uint32_t since_place;
    struct wal_place *places;
    size_t n_places, cap_places;
};

struct wal_need {
    struct group_id group;
    /* Highest index of the group's entries in this segment, or 0 if all are obsolete. */
    uint64_t highest;
};

#define WAL_NOT_OPENED UINT64_MAX

struct wal_segment {
    uint64_t seq;
    uint64_t base, end; /* LSN of the first record, and LSN after the last record. */
    /* Every segment starts with a copy of each group's latest WAL_STATE and WAL_BASE
     * record. This is the LSN after those records, or WAL_NOT_OPENED if they are
     * incomplete. */
    uint64_t opened;
    /* The number of the oldest segment that the log still needed when this segment's
     * header was written. */
    uint64_t first;
    uint64_t length; /* Current size of the file. */
    /* Size of the file at creation. Exceeds `length` if the file was truncated. */
    uint64_t made;
    int64_t begun_ms; /* The Unix time of the first entry that has one, or 0. */
    uint32_t file;
    uint32_t chain;
    bool bound;    /* True once a file is assigned to the segment. */
    bool headless; /* Recovery found the segment's header corrupt. */
    struct wal_need *needs;
    size_t n_needs, cap_needs;
    /* needs[] lists the Raft groups that have entries in this segment. The first
     * `satisfied` of those groups no longer need the segment. */
    size_t satisfied;
};

/* A WAL file that holds no needed segment. The file is either a spare, which waits to be
 * reused, or is waiting to be removed. */
struct wal_idle_file {
    uint32_t file;
    uint64_t length;
    /* The number of the segment that the file last held, or 0 if it never held one. */
    uint64_t seq;
};

/* A contiguous range of a batch of WAL records, which one file write puts into one
 * segment. */
struct wal_part {
    uint64_t seq;
    uint64_t offset;
    /* The reference-counted buffer that holds the data, or NULL if the data is in the
     * batch's `bytes`. */
    struct block *block;
    /* Offset and length of the data in the block or in the batch's `bytes`. */
    size_t at, len;
    /* Sync the file after writing this range of the batch, before the next range is
     * written. */
    bool sync;
};

struct wal_batch {
    struct buf bytes;
    struct wal_part *parts;
    size_t n_parts, cap_parts;
    /* The batch must be synced as soon as it is written, normally because it contains a
     * record that does not allow a delayed sync (wal_record.lazy). */
    bool sync;
};

enum wal_job {
    /* Reads a segment header. `arg` is the file's index in wal_recovery.found. */
    WAL_JOB_HEAD = 1,
    WAL_JOB_NOTE,
    WAL_JOB_PROBE,
    WAL_JOB_SCAN,
    WAL_JOB_AGAIN_READ,
    WAL_JOB_AGAIN_WRITE,
    WAL_JOB_AGAIN_SYNC,
    WAL_JOB_CREATE,
    WAL_JOB_BATCH_WRITE,
    WAL_JOB_BATCH_SYNC,
    /* Syncs the previous segment before a batch starts a new segment. */
    WAL_JOB_SEGMENT_SYNC,
    /* Syncs records that were written without a sync (lazy records), in the background,
     * while further batches are written. */
    WAL_JOB_BESIDE_SYNC,
    WAL_JOB_RETIRE_WRITE,
    WAL_JOB_RETIRE_SYNC,
    WAL_JOB_REMOVE,
    WAL_JOB_FETCH,
};

struct wal_flying {
    struct wal_op op;
    enum wal_job job;
    uint32_t arg;
};

/* A file that exists when recovery starts. */
struct wal_found {
    uint32_t file;
    uint64_t length;
    /* The file's last 64 bytes (the retirement note) declare that the segments up to this
     * number are no longer needed. 0 if the file has no such note. */
    uint64_t over;
    enum wal_head_verdict verdict;
    /* The file's segment header is invalid, but recovery has identified the file as
     * holding a needed segment. */
    bool adopted;
    /* Size of the file at creation. Exceeds `length` if the file was truncated. */
    uint64_t made;
    uint32_t chain;
    struct wal_head head;
};

struct wal_recovery {
    struct wal_found *found;
    uint32_t n_found;
    /* For each file, the bytes of its segment header, followed by its last 64 bytes.
     * Those may hold a retirement note, which declares old segments no longer needed. */
    uint8_t *heads;
    uint32_t left; /* Number of file operations that have not completed yet. */
    /* Number of the oldest segment that recovery must find. Earlier segments are no
     * longer needed. */
    uint64_t first;
    /* Each segment header names the oldest segment that was still needed. These are the
     * highest and second-highest of those numbers among the valid headers. */
    uint64_t head_first, head_second;
    /* Index of the segment being scanned or, in the phase WAL_PROBING, of the file with
     * an invalid header that is being searched for records. */
    uint32_t at;

    /* Two alternating read buffers. buf[which] holds the file's bytes from offset
     * `window` on, and the next record is parsed at offset `pos`. */
    uint8_t *buf[2];
    size_t cap[2];
    uint32_t which;
    uint64_t window, pos;
    /* File offset at which the records of the segment being scanned must end. */
    uint64_t limit;
    uint64_t piece; /* Normal size in bytes of one file read during recovery. */
    /* Size of a record that the last read cut off. The next read covers the whole
     * record. */
    uint64_t want;
    /* The outstanding read was enlarged to cover exactly one large record. */
    bool wanted;
    /* The latest range of file offsets in this segment that could not be read. */
    uint64_t io_from, io_upto;
    /* After a large read fails, use small reads up to this offset. */
    uint64_t io_retry_upto;

    /* The highest watermark found so far. A record's watermark is the LSN that was
     * durable when the record was written. */
    uint64_t watermark;
    bool chain_known;
    uint32_t chain;
    /* LSN of the last valid record that recovery has scanned. Valid if `chain_known` is
     * set. */
    uint64_t last_lsn;
    /* The scan is skipping corrupt bytes in search of the next valid record. */
    bool in_problem;
    uint64_t problem_lsn;
    /* The scan is looking past an invalid record in the last segment, to decide whether
     * that record is an incomplete write from a crash (a torn tail) or corruption. */
    bool surveying;
    bool surveyed;
    bool seen_behind;
    uint64_t survey_from;

    struct wal_record *records;
    size_t n_records, cap_records;
    struct wal_damage *damage;
    size_t n_damage, cap_damage;
    bool torn;
    uint64_t again_from, again_upto;
};

struct wal_request {
    uint64_t tag;
    struct group_id group;
    uint64_t from, upto;
    uint64_t bytes_max;
};

/* The state of the wal_read() request that is being served. */
struct wal_fetch {
    bool active, flying;
    struct wal_request request;
    /* Raft log index of the next entry that the current wal_read() request needs. */
    uint64_t next;
    /* The value of wal_group.changes when this read request started. If the values differ
     * later, the group's Raft log was truncated and the request restarts. */
    uint64_t changes;
    /* Number of the segment whose bytes are read into the buffer `window`. */
    uint64_t seq;
    uint64_t pos, limit;
    uint64_t want;
    uint8_t *window;
    size_t cap_window;
    struct buf bodies;
    /* The entries read so far. Until the request ends, each body pointer holds an offset
     * into the buffer `bodies`, which may still move. */
    struct wal_record *records;
    size_t n_records, cap_records;
};

enum wal_phase {
    WAL_NEW = 0,
    WAL_HEADS,
    WAL_PROBING,
    WAL_SCANNING,
    WAL_AGAIN, /* Recovery is rewriting the records that may not be durable. */
    WAL_OPEN,
    WAL_SHUT, /* Recovery failed. */
};

/* WAL_SPARES_MAX limits the unused segment files that are kept for reuse. The limit is
 * high because a finished checkpoint frees many segments at once. Reusing all of them
 * pays off, because filling a new file with zeros costs as much disk I/O as writing its
 * records. */
enum { WAL_TEXT_MAX = 160, WAL_DONE_MAX = 16, WAL_SPARES_MAX = 24 };

struct wal {
    struct wal_config config;
    wal_time_fn *time_of; /* May be NULL. */
    void *time_ctx;
    struct mem *mem;
    enum wal_phase phase;
    bool failed;
    int full; /* The errno of the resource shortage that blocks the log, or 0. */
    /* A file operation failed for lack of a resource such as disk space. It is not
     * retried until wal_retry() is called. */
    bool waits;
    /* A write or sync failed. All data that is not durable must be rewritten before any
     * new data. */
    bool stuck;
    bool opened_told;
    enum wal_open_error open_error;
    char text[WAL_TEXT_MAX];

    struct wal_segment *segments;
    size_t n_segments, cap_segments;
    uint64_t seq_next;
    uint64_t end; /* LSN of the next record to be appended. */
    /* Records before this LSN were passed to the host (the server's I/O layer) for
     * writing. */
    uint64_t submitted;
    uint64_t written; /* Records before this LSN were written, but perhaps not synced. */
    uint64_t durable;
    struct instant synced; /* Everything that was written before this time is durable. */
    uint64_t sync_wanted;  /* The highest LSN passed to wal_sync_soon(). */
    uint64_t bytes_held;
    /* The last segment takes no more records, so the next append starts a new segment. */
    bool sealed;
    struct instant begun; /* When the last segment was started. */

    struct wal_idle_file *spares, *trash;
    size_t n_spares, cap_spares, n_trash, cap_trash;
    uint32_t file_next;
    bool creating, makes_way;
    /* The errno of a write or sync that failed for lack of a resource. Reset to 0 when a
     * file is created successfully. */
    int tight;
    /* The errno of the last attempt to create a file for a future segment (a spare), or 0
     * if that attempt succeeded. */
    int spare_refused;
    /* After a failure to create a file for a future segment, when to try again. */
    struct instant spare_at;
    /* Each segment header names the oldest segment that is still needed. These are the
     * numbers in the latest and the second-latest header written. */
    uint64_t first_written, second_written;
    /* No segment is released for reuse or removal until this LSN is durable. After
     * recovery, the caller may append records that note corruption (see wal_open()), and
     * this LSN follows those records. A corrupt segment thus cannot disappear before the
     * corruption is recorded. The value is UINT64_MAX until the first wal_end_iteration()
     * after recovery. */
    uint64_t settled;
    /* Two durable segment headers confirm that the segments whose number is below this
     * are no longer needed. Two are required because one header may become corrupt. */
    uint64_t second_durable;
    bool retiring, note_failed;
    /* When to retry releasing old segments and removing files, after that failed for lack
     * of a resource such as disk space. */
    struct instant tend_at;
    uint8_t note[WAL_NOTE];

    struct hmap groups; /* Maps a group id to its struct wal_group. */
    /* The counter from which wal_group.changes gets a new, unique value whenever a
     * group's Raft log is truncated. */
    uint64_t changes;

    struct wal_batch gather, flight;
    /* Data that is written but not durable, kept in case it must be rewritten. `syncing`
     * is the data that the running background sync covers, and `unsynced` is the data
     * written since. */
    struct wal_batch unsynced, syncing;
    /* The batch `flight` is written as a sequence of ranges (struct wal_part). This is
     * the index of the first range for which no write has been issued yet. */
    size_t flight_at;
    /* Number of unfinished writes and syncs of `flight`, the batch of records that is
     * being written. */
    uint32_t flight_left;
    /* The state of the running background sync. `written` and `second` are the values of
     * wal.written and wal.second_written when the sync began. When the sync succeeds,
     * that much is durable, so they are copied to wal.durable and wal.second_durable. */
    struct wal_beside {
        bool active;
        uint64_t written, second;
        struct instant begun;
    } beside;

    /* `now` is the time of the latest call into the WAL. `active` is the time of the
     * latest call that had records to write. */
    struct instant now, active;
    /* Records were appended since the last WAL_MARK record, so another must be written
     * when the log is idle. A WAL_MARK record tells recovery how far the log was
     * durable. */
    bool unmarked;

    /* The file operations that the current call returns to the host. */
    struct wal_op *ops;
    size_t n_ops, cap_ops;
    struct wal_flying *flying;
    size_t n_flying, cap_flying;
    uint64_t op_next;

    struct wal_recovery rec;

    struct wal_request *requests;
    size_t n_requests, cap_requests;
    struct wal_fetch fetch;
    struct wal_read_done dones[WAL_DONE_MAX];
    uint32_t n_dones;
};

/* Returns whether the log or the storage engine lacks disk space. The log then keeps no
 * segments for lagging followers. */
static inline bool wal_is_short_of_space(const struct wal *wal)
{
    return wal->full != 0 || wal->makes_way || (wal->spare_refused != 0 && wal->n_spares == 0);
}

/* Makes space for one more element of `size` bytes in the array `at`, doubling *cap if
 * necessary. Returns the array, which may have moved. */
void *wal_grow(struct wal *wal, void *at, size_t n, size_t *cap, size_t size);
#define WAL_PUSH(wal, at, n, cap)                                                                  \
    ((at) = wal_grow((wal), (at), (n), &(cap), sizeof *(at)), &(at)[(n)++])

/* ---- wal.c: ops ---- */
/* Creates a file operation for the host to execute, and returns it for the caller to fill
 * in. `job` selects the code that handles its completion, and `arg` is passed to that
 * code. */
struct wal_op *wal_op_give(struct wal *wal, enum wal_job job, uint32_t arg);
/* Records that the file operation `op` failed with a fatal error. The log issues no
 * further operations. */
void wal_fail(struct wal *wal, const struct wal_op *op, int error);

/* ---- wal_batch.c: holding batches until they are durable ---- */
/* Empties a batch and drops its references to shared record bodies. */
void wal_batch_empty(struct wal *wal, struct wal_batch *batch);
/* Discards wal->syncing, the in-memory copy of the records that a sync has just made
 * durable. */
void wal_batch_synced(struct wal *wal);
/* Frees a batch's memory. */
void wal_batch_free(struct wal *wal, struct wal_batch *batch);
/* Copies a batch that was just written without a sync to wal->unsynced, so that the data
 * can be rewritten if a later sync fails. */
void wal_batch_hold(struct wal *wal, const struct wal_batch *batch);
/* After a failed write or sync, combines all submitted data that is not durable into the
 * batch wal->flight, to be rewritten and synced. */
void wal_batch_again(struct wal *wal);

/* ---- wal_group.c: per-group state ---- */
/* Returns the group's state, or NULL if the log has no records of the group. */
struct wal_group *wal_group_find(const struct wal *wal, struct group_id id);
/* Frees the state of all groups. */
void wal_groups_free(struct wal *wal);
/* Updates the group's state for a record that was appended to `segment` or recovered from
 * it. */
void wal_record_note(struct wal *wal, struct wal_segment *segment, const struct wal_record *record,
                     uint64_t lsn);

/* ---- wal_segment.c: creating, recycling and removing segments ---- */
/* Returns the newest segment, or NULL if there is none. */
struct wal_segment *wal_segment_last(struct wal *wal);
/* Returns the segment numbered `seq`, or NULL if that segment is not part of the log. */
struct wal_segment *wal_segment_find(struct wal *wal, uint64_t seq);
/* Returns the segment that contains `lsn`, or NULL if the log has no such segment. */
struct wal_segment *wal_segment_at(struct wal *wal, uint64_t lsn);
/* Appends a copy of the struct `from` to the log's list of segments, and returns the
 * copy. */
struct wal_segment *wal_segment_add(struct wal *wal, const struct wal_segment *from);
/* Values for the `parts` argument of wal_lacks(). When no file for the next segment can
 * be created, ordinary writes are refused in the last 1/4 of the current segment, and
 * deletes too in the last 1/16. */
enum { WAL_PARTS_DATA = 4, WAL_PARTS_ALL = 16 };
/* Returns an errno if the log cannot take more records, or 0 if it can. The log also
 * counts as full when no file for the next segment can be created and less than 1/`parts`
 * of the current segment is free. */
int wal_lacks(const struct wal *wal, uint32_t parts);
/* Returns true if some group still needs an entry in the segment. */
bool wal_segment_pinned(const struct wal *wal, struct wal_segment *segment);
/* Assigns unused files to the segments that have no file yet. */
void wal_segments_bind(struct wal *wal);
/* Issues the file operations that release old segments, remove surplus files and create
 * files for future segments. */
void wal_segments_tend(struct wal *wal);
/* Returns when to start a new segment although the last one is not full, or 0 for never.
 * An old file may be removed only after two later segment headers confirm that it is not
 * needed, and a mostly idle log would otherwise not write those headers. */
struct instant wal_segment_due(const struct wal *wal);
/* Returns when to remove surplus spares (unused files kept for reuse) if the log stays
 * mostly idle, or 0 if there is no surplus. */
struct instant wal_spares_due(const struct wal *wal);
/* Handles the completion of a WAL_OP_CREATE operation, which creates a segment file. */
void wal_create_done(struct wal *wal, const struct wal_op *op, int error);
/* Handles the completed sync of the oldest segment's retirement note, which records on
 * disk that the segment is no longer needed. */
void wal_retire_done(struct wal *wal, int error);
/* Handles the completion of a WAL_OP_REMOVE operation, which deletes an unused file. */
void wal_remove_done(struct wal *wal, const struct wal_op *op, int error);
/* Keeps an unused file for reuse by a future segment. Queues the file for removal instead
 * if it has an unusual size or enough files are kept already. */
void wal_idle_add(struct wal *wal, struct wal_idle_file idle);
/* Frees the lists of segments and unused files. */
void wal_segments_free(struct wal *wal);

/* Returns the file offset of `lsn` within the segment. */
static inline uint64_t wal_offset_of(const struct wal_segment *segment, uint64_t lsn)
{
    return WAL_SEGMENT_HEAD + (lsn - segment->base);
}

/* ---- wal_recover.c ---- */
/* Starts recovery by reading each file's segment header and its last 64 bytes, which may
 * record that old segments are no longer needed (the retirement note). */
void wal_recover_begin(struct wal *wal, const struct wal_file *files, uint32_t n);
/* Continues recovery after one of its file operations has completed. */
void wal_recover_done(struct wal *wal, const struct wal_flying *done, int error, uint64_t got);
/* Frees the recovery state. */
void wal_recover_free(struct wal *wal);

/* ---- wal_read.c ---- */
/* Starts or continues the queued wal_read() requests. */
void wal_reads_tend(struct wal *wal);
/* Handles a completed file read of the current wal_read() request. */
void wal_fetch_done(struct wal *wal, const struct wal_op *op, int error, uint64_t got);
/* Frees the queued read requests and their buffers. */
void wal_reads_free(struct wal *wal);
/* Frees idle read buffers that a large record has grown beyond `read_bytes_max`. */
void wal_reads_trim(struct wal *wal);
