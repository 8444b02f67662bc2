/* SPDX-License-Identifier: Apache-2.0 */
/* Names the keys with a JSON number that sennit cannot store exactly.
 *
 * valkey-json keeps the text of each number, whereas sennit and RedisJSON store a 64-bit integer or
 * a double. The import stores the nearest double, and warns about the key. */
#pragma once

#include "base/buf.h"

#define ROUNDED_KEYS_HEADING "keys with rounded JSON numbers"

enum { ROUNDED_KEYS_REMEMBERED = 4096 };

/* The hashes of recently named keys, so that a key that changes often does not fill the log. */
struct rounded_keys {
    uint64_t hashes[ROUNDED_KEYS_REMEMBERED];
};

/* Remembers a key, and returns whether the key is new. */
bool rounded_keys_add(struct rounded_keys *keys, uint32_t database, struct bytes key);
/* Prints the warning about a key to stderr. */
void rounded_key_warn(uint64_t database, struct bytes key);
