/* SPDX-License-Identifier: Apache-2.0 */
/* A reference model (oracle) of MODE multi. The model computes the value that a replica must hold
 * from the writes that the replica has seen. The code uses these terms:
 *
 *   site     one server's replica of a MODE multi shard
 *   writer   one incarnation of a site
 *   entry    one log entry, which holds a command or an EXEC
 *   change   the effect of an entry on one key
 *   row      a run of increments of one counter by one writer
 *   part     a value that SET wrote, or a row; each part has its own TTL
 *
 * The model records each write once, with the writer, the time, the writes that the site had seen,
 * and the kind of change that the client requested. The model never merges states or removes
 * tombstones, and does not use the merge code of src/crdt. The model is therefore slow, but does
 * not share that code's bugs. The model follows the same rules as tests/model/multi/oracle.py.
 *
 *   entry = oracle_record_entry(o, &write);
 *   oracle_record_change(o, &change, now_ms);            for each change of the entry
 *   oracle_compute_item(o, key, &seen, now_ms, &item);   a key's value at a site
 *
 * A key can have at most ORACLE_CHANGES_MAX changes, so clients must switch to a new key before
 * reaching that limit. The model frees nothing, and values passed in must stay valid until the
 * process ends. */
#pragma once

#include "base/mem.h"
#include "crdt/cell.h"

enum { ORACLE_WRITERS_MAX = 256, ORACLE_CHANGES_MAX = 192 };

/* A version vector: the number of writes seen from each writer (one incarnation of a
 * replica). oracle_writer_index() returns a writer's index. */
struct oracle_vector {
    uint16_t n[ORACLE_WRITERS_MAX];
};

/* Describes one log entry (a command or an EXEC) of a MODE multi replica. */
struct oracle_write {
    /* The replica incarnation (writer) that created the entry, as an index from
     * oracle_writer_index(). */
    uint32_t writer;
    uint32_t first_seq, last_seq; /* Sequence numbers of the entry's first and last change. */
    int64_t time_us;
    /* The writes that the replica had seen when it created this entry. */
    const struct oracle_vector *dependencies;
};

enum oracle_change_kind { ORACLE_PUT = 1, ORACLE_REMOVE, ORACLE_ADD, ORACLE_SET_EXPIRY };

struct oracle_change {
    enum oracle_change_kind kind;
    uint32_t key;
    struct bytes value; /* For ORACLE_PUT (a SET), the written value. */
    int64_t amount;     /* For ORACLE_ADD (an increment), the amount added. */
    /* The last millisecond in which the key exists, or 0 for no TTL. */
    int64_t expires_at_ms;
    /* The versions that a VSET or VDEL replaces. If NULL, the write or deletion replaces
     * all versions that the writing replica had seen. */
    const struct dot *context;
    uint32_t n_context;
    /* The write in the form in which the server replicates it. The model reads from this
     * only the two decisions that a replica is free to make at feature level (data format
     * version) 4. The first is which expired values and counter rows (runs of increments
     * by one writer) the write keeps. The second is the value or row from which a new row
     * inherits its TTL. */
    const struct cell_write *write;
};

/* A key as clients see it. */
struct oracle_item {
    /* The key's concurrent values (siblings), in timestamp order. */
    struct bytes values[ORACLE_CHANGES_MAX];
    uint32_t n;
    /* At least one increment of the key is in effect. `sum` is the total of those
     * increments. */
    bool has_increments;
    int64_t sum;
    /* Latest expiry time among the key's values and increments, or 0 for no TTL. */
    int64_t expires_at_ms;
};

struct oracle;

/* Creates an empty reference model of MODE multi. With `lww` (last-writer-wins), only the
 * latest of several concurrent values is kept. */
struct oracle *oracle_new(struct mem *mem, bool lww);
/* Returns the index of the writer (one incarnation of a replica) with the id `writer`. An
 * unknown id is added to the table. */
uint32_t oracle_writer_index(struct oracle *o, uint64_t writer);
/* Returns the id of the writer with this index. */
uint64_t oracle_writer_id(const struct oracle *o, uint32_t writer);
/* Records a new log entry in the model, and returns the number that identifies the entry
 * in later calls. Record the entry's changes with oracle_record_change(). */
uint32_t oracle_record_entry(struct oracle *o, const struct oracle_write *write);
/* Records one change to a key as part of the entry that oracle_record_entry() recorded last.
 * Returns false if the change sets the TTL of a key that does not exist. */
bool oracle_record_change(struct oracle *o, const struct oracle_change *change, int64_t now_ms);
/* Checks the most recently recorded change, which must be an increment. Each writer's
 * increments are grouped into runs (rows), and an increment that begins a new row may
 * discard the writer's older rows. Returns whether this increment discarded a row whose
 * expiry time is `from_ms` or later, although the limit on kept rows was not reached. */
bool oracle_has_dropped_live_row(const struct oracle *o, int64_t from_ms);
/* Returns whether `entry` has a later timestamp than `other`. If the timestamps are
 * equal, the entry with the lower writer id counts as later. */
bool oracle_is_later(const struct oracle *o, uint32_t entry, uint32_t other);
/* Marks a recorded log entry as lost or not lost. An entry is lost if no replica has the
 * entry any more. The replica that created a lost entry may reuse the entry's sequence
 * numbers. */
void oracle_set_lost(struct oracle *o, uint32_t entry, bool lost);
bool oracle_is_lost(const struct oracle *o, uint32_t entry);
/* Returns the recorded description of the entry with this number. */
const struct oracle_write *oracle_get_entry(const struct oracle *o, uint32_t entry);
/* Returns whether the version vector `seen` includes the entry, and the entry is not
 * lost. */
bool oracle_has_seen(const struct oracle *o, const struct oracle_vector *seen, uint32_t entry);

/* Computes in `out` the value that `key` must have at time `now_ms`, on a replica with
 * the version vector `seen`. Returns false if the key must not exist there. */
bool oracle_compute_item(const struct oracle *o, uint32_t key, const struct oracle_vector *seen,
                         int64_t now_ms, struct oracle_item *out);
