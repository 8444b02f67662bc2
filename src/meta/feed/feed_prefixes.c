/* SPDX-License-Identifier: Apache-2.0 */
/* Formats, parses and matches the key prefixes of a change feed stream. See feed_prefixes.h. */
#include "meta/feed/feed_prefixes.h"

#include <stdlib.h>

#include "base/hex.h"

static bool starts_with(struct bytes key, struct bytes prefix)
{
    return key.len >= prefix.len && bytes_equal((struct bytes){key.at, prefix.len}, prefix);
}

static int compare_prefixes(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

bool feed_prefixes_format(struct buf *out, struct bytes *prefixes, uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < n; i++) {
        if (prefixes[i].len == 0) return false;
        bytes += prefixes[i].len;
    }
    if (n > FEED_PREFIXES_MAX || bytes > FEED_PREFIX_BYTES_MAX) return false;
    qsort(prefixes, n, sizeof *prefixes, compare_prefixes);
    for (uint32_t i = 0, last = 0; i < n; i++) {
        if (i > 0 && starts_with(prefixes[i], prefixes[last])) continue;
        if (i > 0) buf_put_u8(out, ',');
        hex_encode(out, prefixes[last = i]);
    }
    return true;
}

bool feed_prefixes_are_valid(struct bytes text)
{
    size_t n = 0, n_digits = 0;
    uint64_t unused;

    for (size_t i = 0; i <= text.len && i < FEED_PREFIX_TEXT_MAX; i++) {
        if (i < text.len && hex_parse_number((struct bytes){text.at + i, 1}, 1, &unused)) {
            n_digits++;
            continue;
        }
        if (n_digits == 0 || n_digits % 2 != 0 || ++n > FEED_PREFIXES_MAX) return false;
        if (i == text.len || text.at[i] != ',') return i == text.len;
        n_digits = 0;
    }
    return false;
}

void feed_prefixes_decode(struct bytes text, struct buf *out)
{
    for (bool has_more = text.len > 0; has_more;) {
        struct bytes digits;

        has_more = bytes_pop_until(&text, ',', &digits);
        if (!has_more) digits = text;
        buf_put_varint(out, digits.len / 2);
        check(hex_decode(digits, out));
    }
}

bool feed_prefixes_match(struct bytes decoded, struct bytes key)
{
    struct bytes prefix;

    for (struct cursor in = cursor_of(decoded); get_blob(&in, &prefix);)
        if (starts_with(key, prefix)) return true;
    return false;
}
