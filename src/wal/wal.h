/* SPDX-License-Identifier: Apache-2.0 */
/* The write-ahead log (WAL). All Raft groups of a server share one log.
 *
 * This module performs no I/O. It returns file operations ("ops"), which the host (the real server
 * or the simulator) executes and reports with wal_op_done():
 *
 *      const struct lsn end = wal_append(wal, &record);
 *      wal_end_iteration(wal, now, &out);            the host executes out.ops
 *      wal_op_done(wal, op, error, n, now, &out);    durable if out.durable.v >= end.v
 *
 * The host executes the ops in order on a separate thread (for the exception, see
 * wal_op.is_background). At most one batch of records is in flight. Records that are appended
 * meanwhile form the next batch, so one write and one sync serve a whole event loop iteration
 * (group commit). A record body in a shared block is written directly from that block and synced
 * every WAL_SYNC_BYTES, so that the disk reports progress while it writes hundreds of MB.
 *
 * The invariants W1 to W10 are in wal_state.h.
 *
 * TERMS
 *
 *  LSN        Log sequence number: a byte position in the log.
 *  segment    A contiguous part of the log, stored in one file and numbered by `seq`.
 *  spare      A file that holds no needed segment and can take the next one.
 *  watermark  The LSN that was known to be durable when a record was written.
 *  torn tail  Incomplete records that a crash left at the end of the log.
 *  corruption Invalid bytes that a crash does not explain.
 *
 * SEGMENTS
 *
 * A file of `segment_bytes` is filled with zeros once, so that its disk blocks exist, and is then
 * recycled for later segments. The segment's `seq` seeds the checksum of every record header, so a
 * leftover record of an earlier segment never passes as a current one. A record never spans two
 * segments. A record that is larger than a segment gets a file of its own size, which is later
 * removed instead of recycled. LSNs continue without a gap from one segment to the next, so a
 * segment's `base` is also the end of the previous segment. Bytes after that end are ignored.
 *
 * Segment header, at offset 0 (all integers are little-endian):
 *
 *     at size field
 *      0   8  magic    "SNTWAL\0\1"; the last byte is the format version
 *      8   8  crc      XXH3 of the next 48 bytes, seeded with the format version. Every
 *                      version does this, so a corrupt version byte is not mistaken
 *                      for a newer format.
 *     16   8  seq      number of the segment, from 1
 *     24   8  base     LSN of the first record; WAL_LSN_FIRST in segment 1
 *     32   8  length   size of the file when it was created
 *     40   8  cluster id
 *     48   4  server id
 *     52   4  opening  size / 8 of the STATE and BASE records that start the segment
 *     56   8  first    oldest seq that was still needed when the header was written
 *     64      records, up to the retirement note
 *
 * The retirement note occupies the last 64 bytes of the file. It is written and synced before the
 * file is recycled, and it survives the next segment in that file. Recovery uses the note to
 * distinguish a recycled segment from a missing one.
 *
 *      0   8  magic    "SNTWEND\1"
 *      8   8  crc      XXH3 of the next 48 bytes, seeded as above
 *     16   8  seq      this segment and all earlier segments are retired
 *     24   8  cluster id
 *     32   8  server id
 *     40  24  zeros
 *
 * Records are 8-byte aligned. A record can be verified without any other record, and its header can
 * be verified without its body.
 *
 *      0   8  crc        XXH3 of the next 56 bytes, seeded with seq
 *      8   8  check      XXH3 of the body and its padding, seed 0
 *     16   8  lsn        LSN of this record, to detect a misdirected write
 *     24   8  watermark  at most lsn
 *     32   4  length     size of the body
 *     36   4  group
 *     40   8  index
 *     48   8  term
 *     56   1  kind in the low 4 bits, tag in the high 4 bits
 *     57   3  low bytes of seq, to identify the segment if its header is lost
 *     60   4  chain      low half of the previous record's crc; in the first record,
 *                        of the segment header's crc
 *     64      body, padded with zeros to a multiple of 8
 *
 * WRITE ORDER
 *
 * A segment's header is durable before any of the segment's records is written. A whole segment is
 * durable before the next segment's header is written. Therefore only the last segment can be torn,
 * and a seq that any record uses is never assigned again.
 *
 * RECOVERY
 *
 * Recovery reads the segments in order and returns every record except WATERMARKs. An invalid
 * record is a torn tail if it is in the last segment and no watermark lies beyond it, neither in a
 * later valid record nor in the watermark file (wal_watermark.h). The log is then truncated there.
 * Any other invalid record is corruption: recovery continues with the next valid record and reports
 * the range in wal_out.corrupt_ranges. The caller decides which groups need repair. Consecutive
 * indexes do not prove that a group is intact: a lost record may have replaced an earlier entry.
 * When the log is idle, wal_end_iteration() writes a WATERMARK record with the current watermark,
 * so that corruption in the last synced batch is detected too.
 *
 * Recovery erases a torn tail. Complete records may follow the truncation point, and they would
 * become valid again if the space before them were filled. A new segment would prevent that too,
 * but the disk may have no space for one.
 *
 * Records above the highest watermark may have been read from the page cache only, so recovery
 * rewrites and syncs them before the log opens.
 *
 * A file with an empty or corrupt header becomes a spare, unless the file contains a record of a
 * segment that is still needed. In that case the header is reported as corrupt.
 *
 * A range that cannot be read (EIO) is corruption. Only an unreadable segment header makes recovery
 * fail.
 *
 * A file is synced at its full length before its header is written, so a file that is shorter than
 * its header says was truncated by something other than a crash. Its complete records are returned.
 * The missing end is corruption, unless the position of the next record is still readable and
 * unused.
 *
 * HANDLED CORRUPTION
 *
 * Every recovery finds a corrupt range again until its segment is retired, even if all groups were
 * repaired meanwhile. The caller therefore logs which groups need repair and then calls
 * wal_mark_corruption_handled(), which appends a WATERMARK record with the ids of all corrupt
 * ranges. The next recovery sets `was_handled` for these ranges. A range that has grown has a new
 * id. Only the latest list counts, because a group may have used the records of a range that was
 * readable again for a while. The ranges of a truncated file can change when its segment stops
 * being the last or is retired, which costs one more repair.
 *
 * LAZY RECORDS
 *
 * A batch that contains only lazy records is written but not synced. Such records (see
 * wal_out.written) survive a process crash, but not a power failure. The next synced batch makes
 * them durable. Otherwise a background sync does, after sync_every_ns or WAL_BACKGROUND_SYNC_BYTES,
 * while further batches are written. A segment is still synced before the next one starts, so lazy
 * records do not change the recovery rules.
 *
 * FREEING AND READING SEGMENTS
 *
 * A STATE record stores a group's term and vote atomically. Every segment starts with the latest
 * STATE and BASE record of every group (the "opening records"), so that older segments can be
 * dropped. wal_release_entries() declares which entries a group no longer needs, and a segment is
 * retired when no group needs the segment. The entries of a group that releases none are written
 * again (wal_carry.h). wal_read() fetches entries that are no longer in memory. It never blocks and
 * holds at most `read_bytes_max`.
 *
 * ERRORS
 *
 * When disk space, quota, file descriptors or memory run out (file_error_is_transient()), the log
 * reports the errno in wal_out.shortage_errno and buffers appends until wal_allow_retry(). After a
 * failed sync the kernel may have dropped everything written since the last sync, and a second sync
 * would prove nothing. The log therefore keeps all data in memory until it is durable, and rewrites
 * and syncs that data before it writes anything new. Any other write or sync error is fatal:
 * wal_out.failed is set, no further op is issued, and the host ends the process (ATC'20, Rebello et
 * al.).
 *
 * MEMORY
 *
 * The log holds one batch in flight, the next batch, WAL_UNSYNCED_BYTES_MAX of unsynced data, one
 * index entry per WAL_INDEX_EVERY records, and `read_bytes_max` or the entries of one group that is
 * carried forward. */
#pragma once

#include "base/block.h"
#include "base/ids.h"

enum {
    WAL_SEGMENT_HEADER_BYTES = 64,
    WAL_RECORD_HEADER_BYTES = 64,
    WAL_NOTE_BYTES = 64,
    WAL_INDEX_EVERY = 64,
    WAL_SYNC_BYTES = 16 << 20,
    /* This much unsynced data starts a background sync. That keeps each sync short, and the two
     * buffers with copies of such data small. */
    WAL_BACKGROUND_SYNC_BYTES = 2 << 20,
    /* With more unsynced data than this, the next batch is synced even if all its records
     * allow a delayed sync (`lazy`). */
    WAL_UNSYNCED_BYTES_MAX = 32 << 20,
    /* The first LSN. It is not 0, so that zeros never look like a record with the right
     * LSN. */
    WAL_LSN_FIRST = 64,
};

/* Log sequence number: a position in the WAL, counted in bytes (including record
 * headers). */
struct lsn {
    uint64_t v;
};

enum wal_record_kind {
    /* A Raft log entry with an index, a term and an opaque body. It replaces the group's
     * entries from that index on. */
    WAL_ENTRY = 1,
    /* A group's Raft state: its term, its commit index (in the field `index`), and its
     * vote and flags (in the body). The WAL interprets only the commit index. */
    WAL_STATE,
    /* The group's log now starts after (index, term), and entries up to that index are
     * obsolete. If the first body byte is 1, later entries are discarded too. */
    WAL_BASE,
    /* The group's earlier records are obsolete, because the group was removed from this server or
     * is carried forward (wal_carry.h). */
    WAL_REMOVE_GROUP,
    /* A record of no group that stores how far the log was durable (the watermark).
     * Recovery uses that LSN to distinguish corruption from an incomplete write. */
    WAL_WATERMARK,
    WAL_KIND_END,
};

struct wal_record {
    enum wal_record_kind kind;
    struct group_id group;
    struct log_index index;
    struct term term;
    /* A value from 0 to 15 that the caller chooses. The WAL stores it with the record and
     * does not interpret it. */
    uint8_t tag;
    bool lazy; /* True if the record need not be synced immediately. */
    /* The record's payload. In a WAL_BASE record, a first byte of 1 also discards the
     * group's entries after `index`. */
    struct bytes body;
    /* For wal_append(): the reference-counted buffer that contains `body`, or NULL. With
     * a buffer, the WAL takes a reference and does not copy the body. */
    struct block *block;
};

enum wal_op_kind {
    /* Create `file` with `length` zero bytes, then sync the file and its directory. The
     * zeros are written from the start, so a short file is an unfinished file. */
    WAL_OP_CREATE = 1,
    /* Read `length` bytes at `offset` into `into`, or fewer at the end of the file. */
    WAL_OP_READ,
    WAL_OP_WRITE, /* Write `data` at `offset`. */
    WAL_OP_SYNC,  /* Call fdatasync on the file. */
    WAL_OP_REMOVE,
};
/* The size of an array that is indexed by enum wal_op_kind. */
enum { WAL_OP_KINDS = WAL_OP_REMOVE + 1 };

struct wal_op {
    enum wal_op_kind kind;
    /* Identifies the operation in wal_op_done(). Ids count from 1 in the order of
     * issue. */
    uint64_t id;
    uint32_t file; /* See wal_file_name(). */
    uint64_t offset;
    uint64_t length;
    /* For WAL_OP_CREATE: the file will hold one record that is larger than a normal
     * segment, and will not be reused. */
    bool is_oversized;
    /* For WAL_OP_WRITE without data: the `length` bytes at `offset` are unused. The host should
     * free their disk space, and keep the file's size. */
    bool releases_space;
    /* The operation runs in the background. The host need not finish it before later
     * operations, except for later background operations. */
    bool is_background;
    struct bytes data; /* Bytes to write. Valid until the op completes. */
    uint8_t *into;     /* Buffer to read into. Valid until the op completes. */
};

/* The number of the only file that is not a segment (wal_watermark.h). */
#define WAL_WATERMARK_FILE UINT32_MAX

struct wal_file_name {
    char text[16];
};

/* Returns the name of a file: "watermark", or wal-%08x for a segment. */
struct wal_file_name wal_file_name(uint32_t file);

struct wal_file {
    uint32_t file;
    uint64_t length;
};

struct wal_config {
    struct cluster_id cluster;
    struct server_id server;
    uint64_t segment_bytes; /* Size of a segment file, normally 64 MB. */
    /* Bytes of old segments to keep for lagging followers after all groups have released
     * them. These segments are dropped when disk space is short. */
    uint64_t keep_bytes;
    /* wal_has_space() returns false once this many bytes of appended records are waiting for
     * their write to be issued. */
    uint64_t batch_bytes_max;
    uint64_t read_bytes_max;
    /* Write a WAL_WATERMARK record, which stores how far the log is durable, after the log has
     * been idle this long; normally 50 ms. */
    uint64_t idle_watermark_ns;
    /* Longest delay before syncing a record that allows a delayed sync (wal_record.lazy);
     * normally 1 s. */
    uint64_t sync_every_ns;
    struct mem *mem;
    const char *mutant; /* See base/mutation.h. */
};

enum wal_open_error {
    WAL_OPEN_OK = 0,
    WAL_OPEN_FOREIGN, /* A segment belongs to another cluster or server. */
    WAL_OPEN_NEWER,   /* A segment has a newer format version. */
    WAL_OPEN_GAP,     /* A needed segment is missing, duplicated or out of order. */
    WAL_OPEN_IO,      /* A read failed. */
};

/* A corrupt range of the log that recovery found. If `from` equals `upto`, no record is
 * known to be lost: for example, only a segment header was corrupt. */
struct wal_corrupt_range {
    struct lsn from, upto;
    uint32_t file;
    uint64_t offset;
    uint64_t id;      /* Identifies the range across restarts. */
    bool was_handled; /* See wal_mark_corruption_handled(). */
    /* If the range is one record whose header could be restored: that record without its body.
     * Otherwise `record.kind` is 0. */
    struct wal_record record;
};

struct wal_read_result {
    uint64_t tag; /* The tag that was passed to wal_read(). */
    /* The entries in index order. There may be fewer than requested. */
    const struct wal_record *records;
    uint32_t n_records;
    /* True if the entries are missing or corrupt; treat them as lost. If this is false and there
     * are no records, the entries are not written yet, so the caller still has them in memory. */
    bool failed;
};

struct wal_out {
    /* File operations for the host to execute in order. The array is valid until the next
     * call into the WAL. */
    const struct wal_op *ops;
    uint32_t n_ops;
    struct lsn durable;
    /* Records before this LSN survive a process crash. Never less than `durable`. */
    struct lsn written;
    /* Records found during recovery. Their bodies are valid until the next call. */
    const struct wal_record *recovered;
    uint32_t n_recovered;
    /* True if recovery has just ended. Only one call's struct wal_out has this flag
     * set. */
    bool opened;
    /* Why recovery failed, or WAL_OPEN_OK. `open_text` has the message. */
    enum wal_open_error open_error;
    const char *open_text;
    /* The corrupt ranges that recovery found. Valid only if `opened` is true. */
    const struct wal_corrupt_range *corrupt_ranges;
    uint32_t n_corrupt_ranges;
    /* Set together with `opened` if recovery discarded incomplete records at the end of
     * the log, which is normal after a crash. */
    bool has_torn_tail;
    const struct wal_read_result *reads;
    uint32_t n_reads;
    /* A fatal I/O error occurred. `failed_text` names the operation and the file. */
    bool failed;
    const char *failed_text;
    /* The errno of a resource shortage such as a full disk, or 0. While it is set, the
     * caller must refuse client writes. */
    int shortage_errno;
    /* While `shortage_errno` is set: true if enough space remains to accept deletes. */
    bool accepts_deletes;
    /* When to call wal_end_iteration() again, or 0 if no timer is needed. */
    struct instant wake_at;
};

struct wal; /* The state of a write-ahead log, defined in wal_state.h. */

/* Creates a WAL. Call wal_open() before appending. */
struct wal *wal_new(const struct wal_config *config);
/* Frees the WAL without writing anything. */
void wal_free(struct wal *wal);

/* Starts recovery from the existing files, which may be listed in any order. With no
 * files, the log opens empty.
 *
 * When recovery ends (wal_out.opened), the caller may append records, for example that a
 * group needs repair. No recovered segment is reused or removed until the records
 * appended before the next wal_end_iteration() are durable. A corrupt segment therefore
 * never disappears before the corruption is recorded. */
void wal_open(struct wal *wal, const struct wal_file *files, uint32_t n, struct wal_out *out);
/* Declares that the records appended so far state which groups need repair because of
 * wal_out.corrupt_ranges. Call this before the next wal_end_iteration() or wal_op_done() after the
 * log has opened, even if nothing is corrupt. */
void wal_mark_corruption_handled(struct wal *wal);

/* Appends a record to the current batch and returns the LSN after the record. The record
 * is durable once wal_out.durable reaches that LSN. The body is copied unless
 * record->block is set. The log must be open and must not have failed. */
struct lsn wal_append(struct wal *wal, const struct wal_record *record);
/* Returns false if the current batch is full or the disk is full. The caller must then propose no
 * new Raft entries, but may still append entries received from leaders. */
bool wal_has_space(const struct wal *wal);
/* Returns the LSN up to which the log is synced, not merely written. */
struct lsn wal_durable_lsn(const struct wal *wal);
/* Syncs the lazy records up to `upto` as soon as they are written. */
void wal_request_sync(struct wal *wal, struct lsn upto);
/* Returns the number of bytes that are appended but not yet durable. */
uint64_t wal_backlog_bytes(const struct wal *wal);

/* Declares that the group no longer needs entries with index <= `upto`. This is not
 * persisted, so the caller must repeat the call after a restart. */
void wal_release_entries(struct wal *wal, struct group_id group, struct log_index upto);
/* Requests the group's entries `from` to `upto` inclusive, limited to about `bytes_max`
 * bytes. The result arrives later in wal_out.reads. */
void wal_read(struct wal *wal, uint64_t tag, struct group_id group, struct log_index from,
              struct log_index upto, uint64_t bytes_max);
/* Returns the index of the group's oldest entry that wal_read() can find, or 0. */
struct log_index wal_first_index(const struct wal *wal, struct group_id group);
/* Returns the lowest index after `index` at which wal_read() may find an entry of the group. This
 * skips most of a gap in the log. */
struct log_index wal_next_index(const struct wal *wal, struct group_id group,
                                struct log_index index);
/* Returns the index of the group's newest entry, or 0. */
struct log_index wal_last_index(const struct wal *wal, struct group_id group);
/* Returns true if the group has an entry at or after `lsn`. */
bool wal_has_entry_after(const struct wal *wal, struct group_id group, struct lsn lsn);
/* Replaces wal_config.keep_bytes. */
void wal_set_keep_bytes(struct wal *wal, uint64_t bytes);
/* Allows the log to retry the operation that failed for lack of a resource. Call this
 * periodically while wal_out.shortage_errno is set. */
void wal_allow_retry(struct wal *wal);
/* Sets whether the storage engine, which shares the disk with the log, has run out of
 * space. While `is_out_of_space` is true, the log creates no file (it reports `shortage_errno`
 * instead), and removes unused files and segments that no group needs. A checkpoint may need that
 * space, and only a checkpoint allows the log to be truncated. */
void wal_set_engine_out_of_space(struct wal *wal, bool is_out_of_space);
/* Frees the disk space of up to a quarter of the current segment, at its unused end. This is the
 * last resort for a storage engine that has lost its reserve, and has an effect only once. */
void wal_release_unused_space(struct wal *wal);

/* Ends an event loop iteration and fills `out` with the file operations for the host to
 * execute: usually one write and one sync, plus any file creations, removals and
 * reads. */
void wal_end_iteration(struct wal *wal, struct instant now, struct wal_out *out);
/* Reports that the host has completed the file operation `id`. `error` is 0 or an errno,
 * and `read_bytes` is the number of bytes read. `out` may contain further operations to
 * execute. */
void wal_op_done(struct wal *wal, uint64_t id, int error, uint64_t read_bytes, struct instant now,
                 struct wal_out *out);
/* Checks the invariants in wal_state.h and aborts if one is violated. */
void wal_verify(const struct wal *wal);
