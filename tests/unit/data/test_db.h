/* SPDX-License-Identifier: Apache-2.0 */
/* A simple in-memory database for testing commands without a shard. It implements struct
 * view with an unsorted array of items, and records each emitted effect (logged state
 * change) as text.
 *
 * The keys and string values that `find` and `next_key` return are freed at the next call on
 * the view, so the address sanitizer detects a command that keeps them longer.
 *
 * Each effect is encoded and decoded before it is applied, and its flags are checked:
 * EFFECT_CREATED must be set exactly if the key is new, and EFFECT_EXPIRED only if the
 * key has expired. */
#pragma once

#include "data/command.h"

enum {
    TEST_DB_TEXT_MAX = 8192,
    /* `find` does not return strings longer than this, and the command must fetch them
     * with `read_value`. The real store does the same for values that are stored in pieces. */
    TEST_DB_INLINE_VALUE_MAX = 64,
};

struct test_db_entry {
    struct bytes key, value; /* Allocated for this entry and freed with it. */
    enum item_type type;
    int64_t expires_at_ms;
};

struct test_db_page {
    struct tree_id id;
    uint64_t number;
    struct bytes value; /* Allocated for this page and freed with it. */
};

struct test_db_cost {
    uint64_t pages_read, pages_written;
    uint64_t written_bytes; /* Total size of the written pages and key records. */
    uint64_t effect_bytes;
};

struct test_db {
    struct mem mem;
    struct test_db_entry *entries; /* All keys, unsorted. */
    size_t n_entries, entries_cap;
    struct test_db_page *pages;
    size_t n_pages;
    /* Pages that the current effect has replaced, to be freed afterwards. */
    void *retired_pages[2048];
    size_t n_retired_pages;
    uint64_t last_tree_id; /* Counter that gives each new collection a unique tree id. */
    void *borrowed[2];
    bool keys_collide; /* Give all keys the same scan position, as if their hashes collided. */

    struct view view;
    struct prng prng;
    struct wall_time now;
    uint8_t resp_version;
    bool is_replica;
    bool is_multi_master;
    bool is_disk_full;
    struct script_cache *scripts;
    bool aborted; /* The last command or its script was aborted. */
    /* Result to return when a script or SORT accesses a key that is not among the
     * command's key arguments. */
    enum error_code undeclared_key_error;
    uint32_t scan_keys_max;
    /* Passed as command_call.reply_start. A value of 0 - n simulates n bytes of earlier replies. */
    uint64_t reply_start;

    /* The last command's reply, with each CR LF replaced by a space. */
    char reply[TEST_DB_TEXT_MAX];
    /* The last command's effects, such as "put k v new; clear k". */
    char effects[TEST_DB_TEXT_MAX];
    struct test_db_cost cost; /* Cost of the last command. */
};

/* Initializes an empty database. */
void test_db_init(struct test_db *db);
/* Frees the database's contents and checks that no memory has leaked. */
void test_db_free(struct test_db *db);
/* cmocka setup and teardown functions that make `*state` a struct test_db. Both return 0. */
int test_db_setup(void **state);
int test_db_teardown(void **state);
/* Stores an item of any type directly, without running a command. */
void test_db_set(struct test_db *db, const char *key, enum item_type type, const char *value,
                 int64_t expires_at_ms);
/* Runs a command in Redis inline syntax. The results are in db->reply and db->effects. */
void test_db_run(struct test_db *db, const char *line);
/* Like test_db_run(), but takes the command as an array of arguments. */
void test_db_run_args(struct test_db *db, const struct bytes *args, uint32_t n_args);

/* Runs the command `line` and asserts that its reply and effects match the given
 * texts. */
#define expect(db, line, reply_, effects_)                                                         \
    do {                                                                                           \
        test_db_run(db, line);                                                                     \
        assert_string_equal((db)->reply, reply_);                                                  \
        assert_string_equal((db)->effects, effects_);                                              \
    } while (0)
