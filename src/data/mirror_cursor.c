/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and recognizes the cursors of a mirror. See mirror_cursor.h. */
#include "data/mirror_cursor.h"

#include <stdio.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/text.h"

#define NAME_MIDDLE "}feed/"

/* Returns a number that, used as a hash tag, maps to a slot in the given range. The search ends,
 * because every slot has such a number below 110,000. It takes about as many steps as the keyspace
 * has shards. */
static uint32_t find_hash_tag_in_slots(uint32_t first_slot, uint32_t last_slot)
{
    char text[I64_TEXT_MAX];

    check(first_slot <= last_slot);
    for (uint32_t tag = 0;; tag++) {
        const uint32_t slot = key_slot(format_i64_as_bytes(text, tag));
        if (slot >= first_slot && slot <= last_slot) return tag;
    }
}

struct bytes mirror_cursor_name(char out[MIRROR_NAME_MAX], struct bytes keyspace, uint32_t n_shards,
                                uint32_t first_slot, uint32_t last_slot)
{
    snprintf(out, MIRROR_NAME_MAX, "%.*s:{%u" NAME_MIDDLE "%u", BYTES_ARGS(keyspace),
             find_hash_tag_in_slots(first_slot, last_slot), n_shards);
    return bytes_of_str(out);
}

struct bytes mirror_record_name(char out[MIRROR_RECORD_NAME_MAX], const char *keyspace,
                                bool has_leader)
{
    snprintf(out, MIRROR_RECORD_NAME_MAX, "%s:{0}keyspace/%s", has_leader ? keyspace : "default",
             keyspace);
    return bytes_of_str(out);
}

/* Returns the part of `text` after the last `separator`, or all of `text`. */
static struct bytes suffix_after_last(struct bytes text, char separator)
{
    size_t at = text.len;

    while (at > 0 && text.at[at - 1] != separator)
        at--;
    return at == 0 ? text : (struct bytes){text.at + at, text.len - at};
}

uint32_t mirror_cursor_name_shard_count(struct bytes name)
{
    const struct bytes number = suffix_after_last(name, '/'), middle = BYTES_OF(NAME_MIDDLE);
    int64_t n;

    if (name.len < number.len + middle.len ||
        memcmp(number.at - middle.len, middle.at, middle.len) != 0)
        return 0;
    return parse_i64(number, &n) && n > 0 && n <= UINT16_MAX ? (uint32_t)n : 0;
}

bool mirror_cursor_is_partial(struct bytes cursor)
{
    const struct bytes id = suffix_after_last(cursor, ' ');

    return id.len > 0 && id.at[0] == '0' && (id.len == 1 || id.at[1] == '-');
}
