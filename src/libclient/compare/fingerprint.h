/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the fingerprints of keys from Redis or sennit, with ordinary read commands. A
 * fingerprint does not depend on how a server encodes or orders a value.
 *
 * Values are read in pages, so memory does not grow with their size. Only a JSON document is
 * read whole. The next pages of all keys are requested in one pipeline. */
#pragma once

#include "base/buf.h"
#include "libclient/resp_client.h"

enum { FINGERPRINT_KEYS_MAX = 256 };

struct key_fingerprint {
    char type[24]; /* The reply to TYPE. */
    /* A hash of the value. For a stream, it includes the last id, the consumer groups and
     * their pending entries. */
    uint64_t value_hash;
    uint64_t field_ttls_hash;   /* A hash of the expiry times of hash fields. */
    int64_t expiry_ms;          /* Negative if the key has no TTL. */
    uint64_t rounded_json_hash; /* Like `value_hash`, with the nearest double of each number. */
    bool has_changed;           /* The key was deleted or replaced while it was read. */
    bool is_partial;            /* The key is large, and `large_keys_until_ms` has passed. */
    bool is_skipped;            /* skips_type() has selected the key, and `type` is "none". */
};

/* The connection, the database and the options for reading fingerprints. */
struct fingerprint_reader {
    struct resp_client *client;
    struct mem *mem;
    unsigned database;
    const char *prefix; /* Put before every key. */
    /* If not 0, only the first pages of a value are read after this time. */
    uint64_t large_keys_until_ms;
    bool (*skips_type)(struct bytes type); /* Selects keys that count as missing. May be NULL. */
    bool only_type;
    /* The commands that the source has. Without PEXPIRETIME, the expiry time is estimated
     * from PTTL and this machine's monotonic clock. */
    bool has_pexpiretime, has_hpexpiretime;
};

/* Reads the fingerprints of at most FINGERPRINT_KEYS_MAX keys. On failure, returns false and
 * sets the client's error. */
MUST_USE bool fingerprint_read_keys(const struct fingerprint_reader *r, const struct bytes *keys,
                                    uint32_t n, struct key_fingerprint *out);

/* How a key of the target differs from the source's. */
enum key_difference {
    KEY_EQUAL = 0,
    KEY_MISSING,
    KEY_EXTRA,
    KEY_VALUE_DIFFERS,
    KEY_TTL_DIFFERS,
    KEY_TYPE_DIFFERS,
    KEY_FIELD_TTL_DIFFERS,
    KEY_IS_ROUNDED, /* Only JSON numbers differ, and they have the same nearest double. */
};

/* Compares two fingerprints, whose expiry times may be `tolerance_ms` apart. */
enum key_difference fingerprint_compare(const struct key_fingerprint *source,
                                        const struct key_fingerprint *target, int64_t tolerance_ms);
