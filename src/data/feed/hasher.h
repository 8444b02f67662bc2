/* SPDX-License-Identifier: Apache-2.0 */
/* Reduces the effects of a snapshot entry (the feed's full form) to hashes, or to a part of those
 * effects. docs/internals/recovery.md describes how two clusters are compared with them.
 *
 *  bucket  The keys that share a hash slot and the first `bits` bits of their hash.
 *  run     Consecutive effects of one bucket, or consecutive effects that have no user key.
 *
 * The hash of a run or a key is the sum of the hashes of its effects. A reader can therefore add up
 * the parts of a bucket, however shards and entries have divided that bucket.
 *
 * The *logical* hash ignores how a string is stored and in which order the elements come. The
 * *exact* hash covers the encoded effects, so later effects apply alike to keys with equal hashes.
 *
 * The hasher owns no memory, and works in steps because an entry can have 512 MB. */
#pragma once

#include "data/effect.h"

enum { BUCKET_BITS_MAX = 8 };
#define BUCKET_NONE UINT32_MAX /* The bucket of a flush or a system item. */

struct hash_options {
    uint32_t bits; /* At most BUCKET_BITS_MAX. */
    uint64_t seed;
    bool is_exact;
};

enum hasher_output {
    /* For each run: varint zigzag(bucket - previous bucket), modulo 2^32, and u64 hash. */
    HASHER_RUNS = 1,
    /* For each key in the selected runs: blob key, u64 hash, varint expiry time. The logical hash
     * of a key omits that time, which MODE multi repeats in each entry of a large collection. */
    HASHER_KEYS,
    HASHER_EFFECTS, /* The effects of the selected runs. */
};

struct hashed_run {
    uint32_t bucket;
    uint64_t hash;
};

struct hashed_key {
    struct bytes key;
    uint64_t hash;
    int64_t expires_at_ms;
};

struct feed_hasher {
    /* The caller sets these fields, and zeroes the others. */
    struct hash_options options;
    enum hasher_output output;
    struct cursor effects;
    struct bytes selection; /* Bit i % 8 of byte i / 8 selects run i. */
    bool selects_all;

    uint64_t n_runs; /* Including the current run. */
    struct hashed_run run;
    uint32_t written_bucket;
    struct hashed_key key;
    bool has_key, is_selected;
    /* The unprocessed bytes of the current effect, and the hash of those before them. */
    struct bytes rest;
    uint64_t effect_hash;
    bool is_string; /* `rest` is at `offset` in a string, and `effect_hash` is only a seed. */
    uint64_t offset;
};

enum hasher_result { HASHER_DONE = 1, HASHER_MORE, HASHER_MALFORMED };

/* Processes about `budget_bytes` of the effects, and appends the output. */
MUST_USE enum hasher_result feed_hasher_step(struct feed_hasher *h, size_t budget_bytes,
                                             struct buf *out);

/* Returns the number of buckets. */
uint32_t bucket_count(uint32_t bits);
/* Returns the bucket of a user's key. */
uint32_t bucket_of_key(struct bytes key, uint32_t bits);
/* Reads the next run of HASHER_RUNS. *run must hold the previous run, or zeros. */
MUST_USE bool hashed_run_next(struct cursor *in, struct hashed_run *run);
/* Reads the next key of HASHER_KEYS. */
MUST_USE bool hashed_key_next(struct cursor *in, struct hashed_key *out);
