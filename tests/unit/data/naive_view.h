/* SPDX-License-Identifier: Apache-2.0 */
/* A simple in-memory database for testing commands without a shard. It implements struct
 * view with an unsorted array of items, and records each emitted effect (logged state
 * change) as text.
 *
 * The keys and string values that `find` and `walk` return are freed at the next call on
 * the view, so the address sanitizer detects a command that keeps them longer.
 *
 * Each effect is encoded and decoded before it is applied, and its flags are checked:
 * EFFECT_CREATED must be set exactly if the key is new, and EFFECT_EXPIRED only if the
 * key has expired. */
#pragma once

#include "data/command.h"

enum {
    NAIVE_TEXT_MAX = 8192,
    /* `find` does not return strings longer than this, and the command must fetch them
     * with `read`. The real store does the same for values that are stored in pieces. */
    NAIVE_FAR = 64,
};

struct naive_entry {
    struct bytes key, value; /* Allocated for this entry and freed with it. */
    enum item_type type;
    int64_t deadline_ms;
};

struct naive_page {
    struct tree_id id;
    uint64_t number;
    struct bytes value; /* Allocated for this page and freed with it. */
};

struct naive_cost {
    uint64_t pages_read, pages_written;
    uint64_t written_bytes; /* Total size of the written pages and key records. */
    uint64_t effect_bytes;
};

struct naive {
    struct mem mem;
    struct naive_entry *entries; /* All keys, unsorted. */
    size_t n, cap;
    struct naive_page *pages;
    size_t n_pages;
    /* Pages that the current effect has replaced, to be freed afterwards. */
    void *old[2048];
    size_t n_old;
    uint64_t entry; /* Counter that gives each new collection a unique tree id. */
    void *lent[2];
    bool crowded; /* Give all keys the same scan position, as if their hashes collided. */

    struct view view;
    struct prng prng;
    struct wall_time now;
    uint8_t version;
    bool replica;
    bool many_write;
    bool full;
    struct script_cache *scripts;
    bool stopped; /* The last command or its script was aborted. */
    /* Result to return when a script or SORT accesses a key that is not among the
     * command's key arguments. */
    enum error_code touched;
    uint32_t steps_max;
    /* Passed as command_call.reply_from. A value of 0 - n simulates n bytes of earlier
     * replies. */
    uint64_t reply_from;

    /* The last command's reply, with each CR LF replaced by a space. */
    char reply[NAIVE_TEXT_MAX];
    /* The last command's effects, such as "put k v new; clear k". */
    char effects[NAIVE_TEXT_MAX];
    struct naive_cost cost; /* Cost of the last command. */
};

/* Initializes an empty database. */
void naive_init(struct naive *n);
/* Frees the database's contents and checks that no memory has leaked. */
void naive_free(struct naive *n);
/* cmocka setup and teardown functions that make `*state` a struct naive. Both return
 * 0. */
int naive_setup(void **state);
int naive_teardown(void **state);
/* Stores an item of any type directly, without running a command. */
void naive_set(struct naive *n, const char *key, enum item_type type, const char *value,
               int64_t deadline_ms);
/* Runs a command in Redis inline syntax. The results are in n->reply and n->effects. */
void naive_run(struct naive *n, const char *line);
/* Like naive_run(), but takes the command as an array of arguments. */
void naive_run_args(struct naive *n, const struct bytes *args, uint32_t n_args);

/* Runs the command `line` and asserts that its reply and effects match the given
 * texts. */
#define expect(n, line, reply_, effects_)                                                          \
    do {                                                                                           \
        naive_run(n, line);                                                                        \
        assert_string_equal((n)->reply, reply_);                                                   \
        assert_string_equal((n)->effects, effects_);                                               \
    } while (0)
