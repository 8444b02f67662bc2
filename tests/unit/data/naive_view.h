/* SPDX-License-Identifier: Apache-2.0 */
/* naive_view - a view for tests: a plain list of items, and a record of what was emitted.
 *
 * The items of find and walk lie in memory that is freed at the next call on the view, so
 * that the sanitizer sees whoever keeps them longer.  Each effect goes through its
 * encoding before it is applied, and must keep what is promised of it: CREATED is
 * true, and a key past its deadline is what is cleared as EXPIRED. */
#pragma once

#include "data/command.h"

enum {
    NAIVE_TEXT_MAX = 8192,
    NAIVE_FAR = 64, /* find leaves longer values out, as those in pieces are */
};

struct naive_entry {
    struct bytes key, value; /* owned */
    enum item_type type;
    int64_t deadline_ms;
};

struct naive_page {
    struct tree_id id;
    uint64_t number;
    struct bytes value; /* owned */
};

struct naive_cost {
    uint64_t pages_read, pages_written;
    uint64_t written_bytes; /* of these pages, and of the keys' records */
    uint64_t effect_bytes;
};

struct naive {
    struct mem mem;
    struct naive_entry *entries; /* in no order */
    size_t n, cap;
    struct naive_page *pages;
    size_t n_pages;
    void *old[2048]; /* what a change of a collection has replaced */
    size_t n_old;
    uint64_t entry; /* effects so far */
    void *lent[2];
    bool crowded; /* every key has the same place */

    struct view view;
    struct prng prng;
    struct wall now;
    uint8_t version;
    bool replica;
    bool many_write;
    bool full;
    struct scripts *scripts;
    bool stopped;            /* so was a script of the last call */
    enum error_code touched; /* what it is told of keys that it does not name */
    uint32_t steps_max;
    uint64_t reply_from; /* as if so much less, of 2^64, was written before */

    char reply[NAIVE_TEXT_MAX];   /* of the last call, CR LF as one space */
    char effects[NAIVE_TEXT_MAX]; /* of the last call: "put k v new; clear k" */
    struct naive_cost cost;       /* of the last call */
};

void naive_init(struct naive *n);
void naive_free(struct naive *n);
/* The same for cmocka: a test's state is one. */
int naive_setup(void **state);
int naive_teardown(void **state);
/* An item of any type, past the commands. */
void naive_set(struct naive *n, const char *key, enum item_type type, const char *value,
               int64_t deadline_ms);
/* Runs a command given as an inline line. */
void naive_run(struct naive *n, const char *line);
void naive_run_args(struct naive *n, const struct bytes *args, uint32_t n_args);

/* Runs and compares reply and effects. */
#define expect(n, line, reply_, effects_)                                                \
    do {                                                                                 \
        naive_run(n, line);                                                              \
        assert_string_equal((n)->reply, reply_);                                         \
        assert_string_equal((n)->effects, effects_);                                     \
    } while (0)
