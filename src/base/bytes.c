/* SPDX-License-Identifier: Apache-2.0 */
/* Comparison of byte slices, and the cursor readers that are not inline; see bytes.h. */
#include "base/bytes.h"

int bytes_compare(struct bytes a, struct bytes b)
{
    const size_t common = a.len < b.len ? a.len : b.len;
    const int order = common > 0 ? memcmp(a.at, b.at, common) : 0;

    if (order != 0) return order;
    return (a.len > b.len) - (a.len < b.len);
}

static bool is_ascii_alpha(uint8_t c)
{
    return (uint8_t)((c | 0x20) - 'a') <= 'z' - 'a';
}

bool bytes_equal_nocase(struct bytes a, const char *name)
{
    for (size_t i = 0; i < a.len; i++) {
        const uint8_t c = (uint8_t)name[i];
        if (c == '\0') return false;
        if (a.at[i] != c && ((a.at[i] ^ c) != 0x20 || !is_ascii_alpha(c))) return false;
    }
    return name[a.len] == '\0';
}

bool get_varint_slow(struct cursor *c, uint64_t *out)
{
    const size_t left = cursor_remaining(c);
    uint64_t v = 0;

    for (size_t i = 0; i < left && i < VARINT_MAX; i++) {
        const uint8_t byte = c->at[i];
        v |= (uint64_t)(byte & 0x7f) << (7 * i);
        if (byte & 0x80) continue;

        /* Reject padded and overflowing varints. Each number then has exactly one
         * encoding, so decoding and encoding again gives the same bytes. */
        if (byte == 0 && i > 0) return false;
        if (byte > 1 && i == VARINT_MAX - 1) return false;
        c->at += i + 1;
        *out = v;
        return true;
    }
    return false;
}

bool get_bytes(struct cursor *c, size_t len, struct bytes *out)
{
    if (cursor_remaining(c) < len) return false;
    *out = (struct bytes){c->at, len};
    if (len > 0) c->at += len;
    return true;
}

bool get_blob(struct cursor *c, struct bytes *out)
{
    /* A copy of the whole cursor would stall, because the previous call has just stored c->at. */
    const uint8_t *start = c->at;
    uint64_t len;

    if (get_varint(c, &len) && len <= cursor_remaining(c)) return get_bytes(c, (size_t)len, out);
    c->at = start;
    return false;
}

bool bytes_skip_prefix(struct bytes *b, const char *prefix)
{
    const size_t len = strlen(prefix);

    if (!bytes_start_with(*b, prefix)) return false;
    *b = (struct bytes){b->at + len, b->len - len};
    return true;
}

bool bytes_pop_until(struct bytes *b, char delimiter, struct bytes *out)
{
    const uint8_t *end = b->len > 0 ? memchr(b->at, delimiter, b->len) : NULL;

    if (end == NULL) return false;
    const size_t len = (size_t)(end - b->at);
    *out = (struct bytes){b->at, len};
    *b = (struct bytes){end + 1, b->len - len - 1};
    return true;
}

bool bytes_is_one_of(struct bytes word, const char *const *names)
{
    while (*names != NULL && !bytes_equal_nocase(word, *names))
        names++;
    return *names != NULL;
}
