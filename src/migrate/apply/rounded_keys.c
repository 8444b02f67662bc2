/* SPDX-License-Identifier: Apache-2.0 */
/* Implements rounded_keys.h. */
#include "migrate/apply/rounded_keys.h"

#include <inttypes.h>

#include "backup/key_loader/load.h"
#include "base/hash.h"
#include "libclient/report.h"

bool rounded_keys_add(struct rounded_keys *keys, uint32_t database, struct bytes key)
{
    const uint64_t hash = hash64_seed(key, database);
    uint64_t *slot = &keys->hashes[hash % ROUNDED_KEYS_REMEMBERED];
    const bool is_new = *slot != hash;

    *slot = hash;
    return is_new;
}

void rounded_key_warn(uint64_t database, struct bytes key)
{
    char text[LOAD_KEY_TEXT_MAX];

    print_note("warning: key '%s' in database %" PRIu64 ": a JSON number is rounded to a double; "
               "to keep every digit, store the number as a string",
               load_format_key(key, text), database);
}
