/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the fields of encoded replies. See facts.h. */
#include "admin/health/facts.h"

#include <string.h>

struct bytes fact_elements(struct bytes array)
{
    struct cursor in = cursor_of(array);
    int64_t n;

    if (!reply_read_header(&in, '*', &n)) return BYTES_OF("");
    return (struct bytes){in.at, cursor_remaining(&in)};
}

bool fact_pop(struct bytes *rest, struct bytes *value)
{
    struct cursor in = cursor_of(*rest);

    if (!reply_read_any(&in, value)) return false;
    *rest = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}

struct bytes fact_find(struct bytes row, const char *field)
{
    struct cursor in = cursor_of(fact_elements(row));
    const struct bytes wanted = bytes_of_str(field);

    for (struct bytes name, value; reply_read_bulk(&in, &name) && reply_read_any(&in, &value);)
        if (bytes_equal(name, wanted)) return value;
    return BYTES_OF("");
}

struct bytes fact_text(struct bytes row, const char *field)
{
    struct cursor in = cursor_of(fact_find(row, field));
    struct bytes text;

    return reply_read_bulk(&in, &text) ? text : BYTES_OF("");
}

int64_t fact_number(struct bytes row, const char *field)
{
    int64_t v;

    return reply_read_int(fact_find(row, field), &v) ? v : -1;
}

bool fact_is(struct bytes row, const char *field, const char *text)
{
    return bytes_equal(fact_text(row, field), bytes_of_str(text));
}

struct bytes pop_item(struct bytes *rest, char delimiter)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->at, delimiter, rest->len) : NULL;
    const struct bytes item = {rest->at, end != NULL ? (size_t)(end - rest->at) : rest->len};

    *rest = end != NULL ? (struct bytes){end + 1, rest->len - item.len - 1} : BYTES_OF("");
    return item;
}
