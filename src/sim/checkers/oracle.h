/* SPDX-License-Identifier: Apache-2.0 */
/* A reference model of MODE multi. The model computes the value that a site must hold
 * from the writes that the site has seen.
 *
 * A site is one server's replica of a MODE multi shard, and a writer is one incarnation
 * of a site. An entry is one command or EXEC. A deed is one change that an entry makes to
 * a key. A row is a run of increments by one writer. A part is a written value or a row,
 * and has its own TTL.
 *
 * The model records each write once, with the writer, the time, the writes that the site
 * had seen, and the client's intent. The model never merges states or removes tombstones,
 * and does not use the merge code of src/crdt. The model is therefore slow, but does not
 * share that code's bugs. The rules are those of tests/model/multi/oracle.py.
 *
 *   entry = oracle_tell(o, &write);              record an entry
 *   oracle_deed(o, &deed, now_ms);               record each of its deeds
 *   oracle_item(o, key, &seen, now_ms, &item);   compute a key's value at a site
 *
 * A key can have at most ORACLE_DEEDS_MAX deeds, so clients must move to a new key in
 * time. Nothing is freed, and values passed in must stay valid until the process ends. */
#pragma once

#include "base/mem.h"
#include "crdt/cell.h"

enum { ORACLE_WRITERS_MAX = 256, ORACLE_DEEDS_MAX = 192 };

/* A version vector: the number of writes seen from each writer, indexed by
 * oracle_writer(). */
struct sight {
    uint16_t n[ORACLE_WRITERS_MAX];
};

/* Returns the recorded description of an entry. */
struct oracle_write {
    uint32_t writer;  /* The writer's index from oracle_writer(). */
    uint32_t n, last; /* Sequence numbers of the entry's first and last change. */
    int64_t time_us;
    /* The writes that the site had seen before this entry. */
    const struct sight *past;
};

enum deed_kind { DEED_PUT = 1, DEED_REMOVE, DEED_ADD, DEED_DEADLINE };

struct deed {
    enum deed_kind kind;
    uint32_t key;
    struct bytes value; /* The value of a DEED_PUT. */
    int64_t amount;     /* The increment of a DEED_ADD. */
    /* The last millisecond in which the key exists, or 0 for no TTL. */
    int64_t deadline_ms;
    /* The versions that a VSET or VDEL replaces. If NULL, a put or removal replaces all
     * versions that the site had seen. */
    const struct dot *context;
    uint32_t n_context;
    /* The write in replicated form. The oracle reads only the choices that a site is free
     * to make at feature level 4: which expired parts stay, and from which part a new row
     * inherits the TTL. */
    const struct write *write;
};

/* A key as clients see it. */
struct oracle_item {
    /* The concurrent values (siblings), latest last. */
    struct bytes values[ORACLE_DEEDS_MAX];
    uint32_t n;
    bool counts; /* The key has increments, whose total is `sum`. */
    int64_t sum;
    int64_t deadline_ms; /* Expiry time of the longest-lived part, or 0 for no TTL. */
};

struct oracle;

/* Creates an empty oracle. With `lww` (last-writer-wins), only the latest value
 * counts. */
struct oracle *oracle_new(struct mem *mem, bool lww);
/* Returns the index of the writer with this id, and adds a new writer to the table. */
uint32_t oracle_writer(struct oracle *o, uint64_t writer);
/* Returns the id of the writer with this index. */
uint64_t oracle_writer_id(const struct oracle *o, uint32_t writer);
/* Records an entry and returns the assigned number. */
uint32_t oracle_tell(struct oracle *o, const struct oracle_write *write);
/* Records a deed of the most recent entry. Returns false if the deed changes the TTL of a
 * key that does not exist. */
bool oracle_deed(struct oracle *o, const struct deed *deed, int64_t now_ms);
/* Returns whether the most recent deed, an increment, replaced a row that expired at or
 * after `from_ms`, although the row could have been kept. */
bool oracle_dropped_row(const struct oracle *o, int64_t from_ms);
/* Returns whether `entry` is later than `other`: by time, then by the lower writer. */
bool oracle_is_later(const struct oracle *o, uint32_t entry, uint32_t other);
/* Sets whether an entry is lost. No site has a lost entry, so its sequence numbers may be
 * reused. */
void oracle_lose(struct oracle *o, uint32_t entry, bool lost);
/* Returns whether the entry is marked as lost. */
bool oracle_is_lost(const struct oracle *o, uint32_t entry);
const struct oracle_write *oracle_write(const struct oracle *o, uint32_t entry);
/* Returns whether the version vector `seen` includes the entry, and the entry is not
 * lost. */
bool oracle_sees(const struct oracle *o, const struct sight *seen, uint32_t entry);

/* Computes the key's value at a site that has seen `seen`. Returns false if the key does
 * not exist there. */
bool oracle_item(const struct oracle *o, uint32_t key, const struct sight *seen,
                 int64_t now_ms, struct oracle_item *out);
