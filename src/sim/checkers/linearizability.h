/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether a history of operations on one object is linearizable.
 *
 * linearizability_check() searches for an order in which a single server could have executed the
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

/* A table that interns values: each distinct byte string gets a numeric id. The id 0
 * means that the key is absent. */
struct linear_values {
    struct mem *mem;
    struct buf bytes;
    /* Offsets in `bytes`. The value with id i extends from starts[i - 1] up to, but excluding,
     * starts[i]. */
    uint64_t *starts;
    uint32_t count, cap;
    struct hmap by_hash; /* Maps the hash of a value to the value's number. */
};

void linear_values_init(struct linear_values *v, struct mem *mem);
void linear_values_free(struct linear_values *v);
/* Returns the id of a byte string. A string that is not yet in the table is copied and
 * gets a new id. */
uint32_t linear_intern_value(struct linear_values *v, struct bytes bytes);
/* Returns the id of the decimal text of `n`, as linear_intern_value() does. */
uint32_t linear_intern_int(struct linear_values *v, int64_t n);
/* Returns the bytes of the value with the id `value`. The bytes stay valid until another
 * value is added to the table. */
struct bytes linear_value_bytes(const struct linear_values *v, uint32_t value);

/* Number of accounts in the bank workload. The balances of all accounts are checked
 * together as one value. */
enum { LINEAR_ACCOUNTS = 4 };

/* The kinds of operations. The comments refer to the fields of struct linear_op. */
enum linear_op_kind {
    /* Reads the key, and returns the value `result_value`. */
    LINEAR_READ = 1,
    /* Sets the key to the value `a`. */
    LINEAR_WRITE,
    LINEAR_WRITE_IF_ABSENT, /* Writes `a` if the key is absent. Sets `result_flag` on success. */
    LINEAR_COMPARE_AND_SET, /* Writes `b` if the value is `a`. Sets `result_flag` on success. */
    /* Writes `b` in a transaction under WATCH. If `result_flag` is set, EXEC succeeded and the old
     * value must have been `a`. Otherwise EXEC aborted, which is valid for any old value. */
    LINEAR_WRITE_WATCHED,
    /* Sets the key to the value `a`, and returns the old value in `result_value`. */
    LINEAR_SWAP,
    /* Appends the value `a` to the key, and returns the new length in `result_int`. */
    LINEAR_APPEND,
    /* Increments the key by `amount`, and returns the new value in `result_int`. */
    LINEAR_ADD,
    LINEAR_REMOVE, /* Deletes the key. `result_flag` is set if the key existed. */
    /* Changes nothing. `result_flag` is set if the key existed. */
    LINEAR_EXISTS,
    /* Moves `amount` from account `from` to account `to`, and returns all new balances in
     * `result_value`. */
    LINEAR_TRANSFER,
};

struct linear_op {
    /* Virtual times of the request and the reply. Equal times count as overlapping. */
    uint64_t invoked_ns, completed_ns;
    bool is_unknown; /* The outcome is unknown, and `completed_ns` is ignored. */
    enum linear_op_kind kind;
    bool has_ttl; /* The write sets a TTL, so the value may vanish at any time. */
    uint32_t a, b;
    int64_t amount;
    uint8_t from, to;
    uint32_t result_value; /* Id of the returned value, from linear_intern_value(). */
    /* The reply of a conditional write, delete or existence test: whether the write
     * succeeded or the key existed. See enum linear_op_kind. */
    bool result_flag;
    int64_t result_int;
    /* WAIT confirmed that a majority of the replicas has this write, so the write must
     * never be lost. Only client_check.c checks this field, not linearizability_check(). */
    bool is_wait_confirmed;
    uint32_t client; /* Index of the client. Used only for printing. */
    /* Identifies the connection, whose operations must take effect in the order sent. 0
     * disables that requirement. */
    uint64_t conn;
    /* Position of the operation in the connection's send order. Pipelined operations need this
     * field, because they can have the same `invoked_ns`. If 0, `invoked_ns` determines the
     * order. */
    uint32_t send_seq;
};

enum linear_result { LINEAR_VALID = 1, LINEAR_INVALID, LINEAR_UNDECIDED };

/* Sorts the `n` operations in `ops` by call time and returns whether they are
 * linearizable. Returns LINEAR_UNDECIDED after visiting `budget` search states without a
 * result. `initial` is the id of the value before the first operation. `longest_order`, if not
 * NULL, receives the length of the longest valid order found. */
enum linear_result linearizability_check(struct linear_values *values, struct linear_op *ops,
                                         uint32_t n, uint32_t initial, uint64_t budget,
                                         uint32_t *longest_order);
/* Appends a line that describes the operation. */
void linear_describe_op(struct buf *out, const struct linear_values *values,
                        const struct linear_op *op);
