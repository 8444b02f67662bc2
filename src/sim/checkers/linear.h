/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether a history of operations on one object is linearizable.
 *
 * linear_check() searches for an order in which a single server could have executed the
 * operations, each at some time between call and reply. An operation with an unknown
 * outcome may have happened at any time after the call, or never. The caller omits
 * operations that certainly did not happen. Operations of one connection with known
 * outcomes must take effect in the order in which they were sent, even if they were
 * pipelined.
 *
 * The algorithm is Wing and Gong's search [WING93], with the cache that [LOWE17] adds:
 * each configuration (set of placed operations, state) is tried only once. A set is
 * represented by the XOR of a random 128-bit number per operation. The probability of a
 * collision is 2^-128 times the square of the number of visited configurations.
 * Operations with known outcomes are tried before those with unknown outcomes.
 *
 * The worst case takes exponential time, so `budget` limits the number of visited
 * configurations. */
#pragma once

#include "base/buf.h"
#include "base/hmap.h"
#include "base/mem.h"

/* A table that gives each distinct byte string a number. The number 0 means "absent". */
struct linear_values {
    struct mem *mem;
    struct buf store;
    uint64_t *starts; /* Value i is store[starts[i - 1] .. starts[i]). */
    uint32_t count, cap;
    struct hmap by_hash; /* Maps the hash of a value to the value's number. */
};

/* Initializes an empty table. */
void linear_values_init(struct linear_values *v, struct mem *mem);
/* Frees the table's memory. */
void linear_values_free(struct linear_values *v);
/* Returns the number of a byte string, and adds a new string to the table. */
uint32_t linear_value(struct linear_values *v, struct bytes bytes);
/* Returns the number of the decimal text of `n`. */
uint32_t linear_value_of_int(struct linear_values *v, int64_t n);
/* Returns the bytes of a value. They are valid until the next value is added. */
struct bytes linear_value_bytes(const struct linear_values *v, uint32_t value);

/* Number of accounts in a bank, which is an object made of several balances. */
enum { LINEAR_ACCOUNTS = 4 };

/* The kinds of operations. The comments refer to the fields of struct linear_op. */
enum linear_kind {
    LINEAR_READ = 1,    /* Returns the value in `out`. */
    LINEAR_WRITE,       /* Writes `a`. */
    LINEAR_WRITE_NEW,   /* Writes `a` if the key is absent. `yes` is set on success. */
    LINEAR_WRITE_EQUAL, /* Writes `b` if the value is `a`. `yes` is set on success. */
    /* Writes `b` under WATCH. If `yes` is set, the value was `a`. Otherwise the value can
     * be anything. */
    LINEAR_WRITE_WATCHED,
    LINEAR_SWAP,   /* Writes `a`, and returns the old value in `out`. */
    LINEAR_APPEND, /* Appends `a`, and returns the new length in `number`. */
    LINEAR_ADD,    /* Adds `n`, and returns the sum in `number`. */
    LINEAR_REMOVE, /* Deletes the key. `yes` is set if the key existed. */
    LINEAR_TOUCH,  /* Changes nothing. `yes` is set if the key existed. */
    /* Moves `n` from account `from` to account `to`, and returns all new balances in
     * `out`. */
    LINEAR_TRANSFER,
};

struct linear_op {
    /* Virtual times of the request and the reply. Equal times count as overlapping. */
    uint64_t call, done;
    bool unknown; /* The outcome is unknown, and `done` is ignored. */
    enum linear_kind kind;
    bool lapses; /* The write sets a TTL, so the value may vanish at any time. */
    uint32_t a, b;
    int64_t n;
    uint8_t from, to;
    uint32_t out; /* Number of the returned value. */
    bool yes;     /* Result of an operation that returns yes or no. */
    int64_t number;
    /* WAIT confirmed this write on a majority. Only the caller uses this field. */
    bool held;
    uint32_t client; /* Used only for printing. */
    uint64_t conn;   /* Identifies the connection. 0 imposes no connection order. */
    /* Position in the connection's send order, for cases where `call` does not show that
     * order. If 0, `call` is used. */
    uint32_t asked;
};

enum linear_result { LINEAR_YES = 1, LINEAR_NO, LINEAR_UNDECIDED };

/* Sorts `ops` by call time and returns whether the history is linearizable, or
 * LINEAR_UNDECIDED if the budget runs out. `initial` is the value before the first
 * operation. `stuck_at`, if not NULL, receives the length of the longest valid order
 * found. */
enum linear_result linear_check(struct linear_values *values, struct linear_op *ops,
                                uint32_t n, uint32_t initial, uint64_t budget,
                                uint32_t *stuck_at);
/* Appends a line that describes the operation. */
void linear_describe(struct buf *out, const struct linear_values *values,
                     const struct linear_op *op);
