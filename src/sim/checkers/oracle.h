/* SPDX-License-Identifier: Apache-2.0 */
/* oracle - what a site of a multi-master shard must hold, by the writes that it has seen and nothing
 * else.
 *
 * It is told of every write once: by whom, when, what its site had seen by then, and what the client
 * meant by it.  It has no joins, forgets nothing, and shares no code with src/crdt; so it is slow,
 * and right where that is wrong.  Its rules are those of tests/model/multi/oracle.py.
 *
 *     uint32_t entry = oracle_tell(o, &write);             one command, or one EXEC
 *     oracle_deed(o, &deed, now_ms);                       each thing that it does
 *     oracle_item(o, key, &seen, now_ms, &item);           at any site that has seen that much
 *
 * Limits   ORACLE_DEEDS_MAX of one key: whoever asks takes another key in time
 * Owner    nothing is freed before the process ends; values are borrowed for as long
 */
#pragma once

#include "base/mem.h"
#include "crdt/cell.h"

enum { ORACLE_WRITERS_MAX = 256, ORACLE_DEEDS_MAX = 192 };

/* Of each writer, by its place here, so many writes. */
struct sight {
    uint16_t n[ORACLE_WRITERS_MAX];
};

struct oracle_write {
    uint32_t writer;  /* oracle_writer() */
    uint32_t n, last; /* the numbers of its first and its last change */
    int64_t time_us;
    const struct sight *past; /* what its site had seen */
};

enum deed_kind { DEED_PUT = 1, DEED_REMOVE, DEED_ADD, DEED_DEADLINE };

struct deed {
    enum deed_kind kind;
    uint32_t key;
    struct bytes value;  /* PUT */
    int64_t amount;      /* ADD */
    int64_t deadline_ms; /* the last with it; 0: none */
    /* PUT, REMOVE: only these versions are meant (VSET, VDEL); NULL: all that was seen. */
    const struct dot *context;
    uint32_t n_context;
    /* The write as it travels.  The oracle reads from it only what its site was free to choose at
     * level 4: which expired parts stay, and which part a new row follows. */
    const struct write *write;
};

/* A key as clients see it. */
struct oracle_item {
    struct bytes values[ORACLE_DEEDS_MAX]; /* the latest is the last */
    uint32_t n;
    bool counts; /* there is something that was added */
    int64_t sum;
    int64_t deadline_ms; /* when nothing of it is left; 0: never */
};

struct oracle;

/* `lww`: only the latest value counts. */
struct oracle *oracle_new(struct mem *mem, bool lww);
uint32_t oracle_writer(struct oracle *o, uint64_t writer);
uint64_t oracle_writer_id(const struct oracle *o, uint32_t writer);
uint32_t oracle_tell(struct oracle *o, const struct oracle_write *write);
/* Of the entry that was told last.  False: a deadline of nothing. */
bool oracle_deed(struct oracle *o, const struct deed *deed, int64_t now_ms);
/* Returns whether the ADD that was told last replaced a row that expired at or after `from_ms`,
 * although it could have kept the row. */
bool oracle_dropped_row(const struct oracle *o, int64_t from_ms);
/* Returns whether `entry` is later than `other`: by time, then by the lower writer. */
bool oracle_is_later(const struct oracle *o, uint32_t entry, uint32_t other);
/* Nobody has it any more, and its name may be given again; or it is there after all. */
void oracle_lose(struct oracle *o, uint32_t entry, bool lost);
bool oracle_is_lost(const struct oracle *o, uint32_t entry);
const struct oracle_write *oracle_write(const struct oracle *o, uint32_t entry);
bool oracle_sees(const struct oracle *o, const struct sight *seen, uint32_t entry);

/* False: the key is not there. */
bool oracle_item(const struct oracle *o, uint32_t key, const struct sight *seen,
                 int64_t now_ms, struct oracle_item *out);
