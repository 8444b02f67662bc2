/* SPDX-License-Identifier: Apache-2.0 */
/* Parses stream names, ids and the field `next`. See parse.h. */
#include "mirror/feed/parse.h"

#include "base/hash.h"
#include "base/text.h"

#define DIGITS "0123456789"
#define HEX_DIGITS DIGITS "abcdef"
#define NAME_BYTES DIGITS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_.-"

enum { KEYSPACE_BYTES_MAX = 256, CLUSTER_ID_BYTES = 8 };

static struct bytes pop_bytes(struct bytes *rest, size_t len)
{
    const struct bytes taken = {rest->at, len};

    if (len > 0) *rest = (struct bytes){rest->at + len, rest->len - len};
    return taken;
}

/* Removes and returns the longest prefix whose bytes are all in `set`, or, if `is_in` is
 * false, all outside `set`. */
static struct bytes pop_span(struct bytes *rest, const char *set, bool is_in)
{
    size_t len = 0;

    while (len < rest->len && (rest->at[len] != 0 && strchr(set, rest->at[len]) != NULL) == is_in)
        len++;
    return pop_bytes(rest, len);
}

struct bytes feed_pop_word(struct bytes *rest)
{
    pop_span(rest, " \t", true);
    return pop_span(rest, " \t", false);
}

/* ---- names and ids ---- */

bool parse_feed_stream_name(struct bytes text, struct stream_name_parts *out)
{
    int64_t shard;

    if (!bytes_skip_prefix(&text, "__feed__:{")) return false;
    const bool is_catalog = bytes_start_with(text, "*");
    out->keyspace = is_catalog ? pop_bytes(&text, 1) : pop_span(&text, NAME_BYTES, true);
    if (!bytes_skip_prefix(&text, "}:") || !parse_i64(pop_span(&text, DIGITS, true), &shard) ||
        shard > UINT32_MAX || !bytes_skip_prefix(&text, ":"))
        return false;
    out->shard = (uint32_t)shard;
    out->cluster = pop_span(&text, HEX_DIGITS, true);
    out->prefixes = bytes_skip_prefix(&text, ":prefix=") ? pop_span(&text, HEX_DIGITS ",", true)
                                                         : BYTES_OF("");
    out->is_raw = bytes_skip_prefix(&text, ":raw");
    if (!out->is_raw) bytes_skip_prefix(&text, ":full");
    return text.len == 0 && out->cluster.len == CLUSTER_ID_BYTES && out->keyspace.len > 0 &&
           out->keyspace.len <= KEYSPACE_BYTES_MAX;
}

bool feed_id_is_valid(struct bytes id)
{
    if (bytes_equal_str(id, "0") || bytes_equal_str(id, "$")) return true;
    return pop_span(&id, DIGITS, true).len > 0 && bytes_skip_prefix(&id, "-") &&
           pop_span(&id, DIGITS, true).len > 0 && id.len == 0;
}

/* Removes one number of an id, and returns its digits without leading zeros. */
static struct bytes pop_id_number(struct bytes *id)
{
    bytes_skip_prefix(id, "-");
    pop_span(id, "0", true);
    return pop_span(id, DIGITS, true);
}

int feed_id_compare(struct bytes a, struct bytes b)
{
    int order = 0;

    for (int part = 0; part < 2 && order == 0; part++) {
        const struct bytes x = pop_id_number(&a), y = pop_id_number(&b);
        if (x.len != y.len) return x.len < y.len ? -1 : 1;
        order = bytes_compare(x, y);
    }
    return order;
}

/* ---- the field `next` ---- */

/* Reads a JSON string. Names and ids contain no character that needs an escape. */
static bool pop_json_string(struct bytes *rest, struct bytes *out)
{
    if (!bytes_skip_prefix(rest, "\"")) return false;
    *out = pop_span(rest, "\"", false);
    return bytes_skip_prefix(rest, "\"");
}

bool feed_parse_next_source(struct bytes *rest, struct bytes *name)
{
    return (bytes_skip_prefix(rest, "[") || bytes_skip_prefix(rest, ",")) &&
           pop_json_string(rest, name);
}

static uint32_t parse_slot(struct bytes text)
{
    int64_t slot;

    return parse_i64(text, &slot) && slot >= 0 && slot < SLOTS ? (uint32_t)slot : 0;
}

bool feed_parse_next_successor(struct bytes *rest, struct feed_successor *out)
{
    struct bytes name, value;

    *out = (struct feed_successor){.id.len = 0};
    if (!bytes_skip_prefix(rest, "[{") && !bytes_skip_prefix(rest, ",{")) return false;
    do {
        if (!pop_json_string(rest, &name) || !bytes_skip_prefix(rest, ":")) return false;
        if (!pop_json_string(rest, &value)) {
            const bool is_array = rest->len > 0 && rest->at[0] == '[';
            value = pop_span(rest, is_array ? "]" : ",}", false);
            if (is_array && !bytes_skip_prefix(rest, "]")) return false;
        }
        if (bytes_equal_str(name, "stream")) out->stream = value;
        if (bytes_equal_str(name, "id")) out->id = value;
        if (bytes_equal_str(name, "after")) out->sources = value;
        if (bytes_equal_str(name, "mode")) out->mode = value;
        if (bytes_equal_str(name, "first_slot")) out->first_slot = parse_slot(value);
        if (bytes_equal_str(name, "last_slot")) out->last_slot = parse_slot(value);
    } while (bytes_skip_prefix(rest, ","));
    return bytes_skip_prefix(rest, "}");
}

bool feed_next_field_is_valid(struct bytes next)
{
    struct feed_successor successor;
    struct stream_name_parts parts;
    struct bytes source;

    if (bytes_equal_str(next, "[]")) return true;
    do {
        if (!feed_parse_next_successor(&next, &successor) ||
            !parse_feed_stream_name(successor.stream, &parts) || !feed_id_is_valid(successor.id))
            return false;
        while (feed_parse_next_source(&successor.sources, &source))
            if (!parse_feed_stream_name(source, &parts)) return false;
        if (successor.sources.len > 0) return false;
    } while (!bytes_equal_str(next, "]"));
    return true;
}
