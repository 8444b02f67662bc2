/* SPDX-License-Identifier: Apache-2.0 */
/* The limits and types that the store's interface shares with the format of its records. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct store;

enum { STORE_INLINE_KEY_MAX = 400, STORE_PIECE_BYTES = 1 << 20 };

/* The log position whose state a checkpoint or snapshot contains. `extra` is opaque to
 * the store; the shard uses it to save its list of member servers. */
struct store_base {
    struct log_index index;
    struct term term;
    /* At most ROOT_EXTRA_BYTES_MAX bytes. In a struct that the store returns, the bytes are valid
     * until the store completes another checkpoint or installs a snapshot. */
    struct bytes extra;
};
