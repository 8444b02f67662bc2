/* SPDX-License-Identifier: Apache-2.0 */
/* The fixture of the store test suite (store_suite.h): a store, and a model that receives the same
 * operations. */
#pragma once

#include "unit.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/prng.h"
#include "data/backup_format.h"
#include "mem_test_alloc.h"
#include "store/readers/export.h"
#include "store/store_state.h"
#include "store/thaw.h"
#include "store_suite.h"

enum { USER_KEYS = 160, KEYS = USER_KEYS + 16, LONG_KEYS_FROM = 130 };
enum { QUEUE_MAX = 4096, VALUE_LARGEST = 3 << 20 };

struct test_key {
    uint8_t *at;
    size_t len;
    uint64_t position;
};

struct model_item {
    bool exists;
    bool is_tombstone; /* A tombstone does not count as a key. */
    bool staged;       /* Changed by an entry that is not committed yet. */
    int64_t expires_at_ms;
    uint64_t changed_at_index;
    uint32_t seed;
    size_t len;
    size_t meta_len;
};

struct model {
    struct model_item cells[KEYS];
    uint64_t index, n_keys, n_system_items;
};

struct model_op {
    uint64_t index;
    enum effect_kind kind;
    uint32_t key;
    uint32_t seed;
    size_t len, meta_len;
    int64_t expires_at_ms;
    bool was_key; /* The key existed before this operation. */
    /* The PUT writes a tombstone. */
    bool is_tombstone;
};

struct suite_fixture {
    struct suite_engine engine;
    struct mem mem;
    struct store_read_cache read_cache;
    uint32_t part_keys;
    struct store *store;
    struct group_id group;
    struct model base, frozen, committed, newest;
    bool has_frozen, has_base;
    struct model_op *queue;
    uint32_t queued;
    bool flush_staged;
    struct prng rng;
    int64_t now_ms;
};

extern struct test_key keys[KEYS];       /* Sorted by position, which puts system items last. */
extern const struct suite_engine *suite; /* The engine under test. */

/* ---- suite_fixture.c ---- */
bool is_system(uint32_t k);
void make_keys(void);
void free_keys(void);
struct bytes key_bytes(uint32_t k);
bool is_key(const struct model_item *c);
struct bytes value_of(uint32_t seed, size_t len);
void open_store(struct suite_fixture *w);
struct suite_fixture *suite_fixture_new(const struct suite_engine *engine, uint64_t seed);
void suite_fixture_free(struct suite_fixture *w);
int run_engine_job(struct suite_fixture *w, struct kv_job *job);
void fail_job(struct suite_fixture *w, struct store *s, struct kv_job *job);
void do_job(struct suite_fixture *w, struct store *s, struct kv_job *job);
struct store_base base_of(const struct model *m);
struct model_op random_op(struct suite_fixture *w, uint64_t index);
struct effect effect_of(const struct model_op *op);
void stage(struct suite_fixture *w, struct model_op op);
void commit(struct suite_fixture *w, uint64_t upto);
void discard_all_staged_ops(struct suite_fixture *w);
void discard_staged_ops_from(struct suite_fixture *w, uint64_t from);
void apply(struct suite_fixture *w, struct model_op op);
struct kv_job *begin_checkpoint(struct suite_fixture *w);
/* Records a completed checkpoint in the model, and sets a random limit for the read
 * cache. */
void end_checkpoint(struct suite_fixture *w);
void checkpoint(struct suite_fixture *w);
void thaw(struct suite_fixture *w);
/* Simulates a crash, which loses all changes since the last checkpoint. A real server
 * would replay them from the log. */
void crash(struct suite_fixture *w);
void sweep(struct suite_fixture *w, struct store *s);
uint64_t digest_of(struct suite_fixture *w, struct store *s, uint64_t *n);
void assert_lookups_match_model(struct store *s, const struct model *m);
void assert_iteration_matches_model(struct store *s, const struct model *m);
/* Checks that the storage engine holds exactly the records of the last checkpoint and no
 * leaked data. */
void assert_engine_matches_model(struct suite_fixture *w);
uint32_t key_named(struct bytes key);
void assert_store_matches_model(struct suite_fixture *w);
uint64_t last_model_index(const struct suite_fixture *w);
void put(struct suite_fixture *w, uint32_t key, size_t len, int64_t expires_at_ms);

/* ---- suite_transfers.c ---- */
void installed_snapshot_equals_its_source(void **state);
/* An export shows the checkpoint at which it was opened, whatever happens to the shard
 * afterwards. */
void export_contains_each_checkpointed_key_exactly_once(void **state);
/* One replica applies the whole log. The other installs a snapshot, applies the rest, and
 * checkpoints at different times. */
void equal_logs_produce_equal_digests(void **state);
void crash_during_snapshot_install_keeps_old_state(void **state);
void snapshot_install_can_be_aborted_midway(void **state);
/* A flipped bit in any byte of a snapshot must fail the install and leave the store
 * unchanged. */
void corrupt_snapshot_stream_is_refused(void **state);
/* A modified snapshot with valid checksums must either be refused or install a state that
 * can be read. */
void altered_snapshot_with_valid_checksums_does_not_crash(void **state);

/* ---- suite_engine.c ---- */
void engine_reader_sees_one_commit_until_renewed(void **state);
