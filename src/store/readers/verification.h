/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies the checksums of a large value in steps, before a reply with that value begins.
 *
 * A large value is sent while it is loaded (value_load.c). A reply that has begun can neither
 * become an error nor move to a healthy replica. The request therefore waits until all pieces are
 * verified, and is then evaluated again. A verification keeps no piece in memory, and belongs to
 * one request, so each reply is verified shortly before it is sent. */
#pragma once

#include "store/store.h"

struct value_verification {
    /* The log index of the write that created the value being verified. */
    struct log_index changed_at_index;
    uint32_t next_piece;
    /* The verification is over: the value is intact, was put into quarantine, or is no longer the
     * key's newest version. */
    bool has_ended;
    uint32_t key_len;
    uint8_t key[];
};

/* Returns a new verification of `item`, which is the value of `key`. */
struct value_verification *value_verification_new(struct mem *mem, struct bytes key,
                                                  const struct item *item);
/* Accepts NULL. */
void value_verification_free(struct mem *mem, struct value_verification *v);
/* Returns whether `v`, which may be NULL, has finished verifying the value of `item`. */
bool value_verification_covers(const struct value_verification *v, struct bytes key,
                               const struct item *item);

/* Verifies further pieces, within a limit that all verifications of the store share. Puts the
 * key into quarantine if a piece is corrupt. */
void store_verify_value(struct store *s, struct value_verification *v);
/* Resets the per-iteration work limit of store_verify_value(). Call this once per event loop
 * iteration. Returns whether a verification may be waiting for its next step. */
bool store_resume_verifications(struct store *s);
