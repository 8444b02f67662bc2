/* SPDX-License-Identifier: Apache-2.0 */
/* Parses stream names, ids and the field `next`. See names.h. */
#include "cli/feed/names.h"

#include "base/text.h"

#define DIGITS "0123456789"
#define HEX_DIGITS DIGITS "abcdef"
#define NAME_BYTES DIGITS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_.-"

enum { KEYSPACE_BYTES_MAX = 256, CLUSTER_BYTES = 8 };

static struct bytes take(struct bytes *rest, size_t len)
{
    const struct bytes taken = {rest->at, len};

    if (len > 0) *rest = (struct bytes){rest->at + len, rest->len - len};
    return taken;
}

/* Removes and returns the longest prefix whose bytes are all in `set`, or, if `is_in` is
 * false, all outside `set`. */
static struct bytes take_run(struct bytes *rest, const char *set, bool is_in)
{
    size_t len = 0;

    while (len < rest->len && (rest->at[len] != 0 && strchr(set, rest->at[len]) != NULL) == is_in)
        len++;
    return take(rest, len);
}

/* Removes `prefix` and returns true, if the text starts with that prefix. */
static bool skip(struct bytes *rest, const char *prefix)
{
    const size_t len = strlen(prefix);

    if (rest->len < len || memcmp(rest->at, prefix, len) != 0) return false;
    take(rest, len);
    return true;
}

struct bytes feed_take_word(struct bytes *rest)
{
    take_run(rest, " \t", true);
    return take_run(rest, " \t", false);
}

/* ---- names and ids ---- */

bool feed_name_parse(struct bytes text, struct feed_name *out)
{
    int64_t shard;

    if (!skip(&text, "__feed__:{")) return false;
    out->keyspace = take_run(&text, NAME_BYTES, true);
    if (!skip(&text, "}:") || !parse_i64(take_run(&text, DIGITS, true), &shard) ||
        shard > UINT32_MAX || !skip(&text, ":"))
        return false;
    out->shard = (uint32_t)shard;
    out->cluster = take_run(&text, HEX_DIGITS, true);
    out->is_raw = skip(&text, ":raw");
    return text.len == 0 && out->cluster.len == CLUSTER_BYTES && out->keyspace.len > 0 &&
           out->keyspace.len <= KEYSPACE_BYTES_MAX;
}

bool feed_id_is_valid(struct bytes id)
{
    if (bytes_equal(id, BYTES_OF("0")) || bytes_equal(id, BYTES_OF("$"))) return true;
    return take_run(&id, DIGITS, true).len > 0 && skip(&id, "-") &&
           take_run(&id, DIGITS, true).len > 0 && id.len == 0;
}

/* Removes one number of an id, and returns its digits without leading zeros. */
static struct bytes take_number(struct bytes *id)
{
    skip(id, "-");
    take_run(id, "0", true);
    return take_run(id, DIGITS, true);
}

int feed_id_compare(struct bytes a, struct bytes b)
{
    int order = 0;

    for (int part = 0; part < 2 && order == 0; part++) {
        const struct bytes x = take_number(&a), y = take_number(&b);
        if (x.len != y.len) return x.len < y.len ? -1 : 1;
        order = bytes_compare(x, y);
    }
    return order;
}

/* ---- the field `next` ---- */

/* Reads a JSON string. Names and ids contain no character that needs an escape. */
static bool take_string(struct bytes *rest, struct bytes *out)
{
    if (!skip(rest, "\"")) return false;
    *out = take_run(rest, "\"", false);
    return skip(rest, "\"");
}

bool feed_sources_next(struct bytes *rest, struct bytes *name)
{
    return (skip(rest, "[") || skip(rest, ",")) && take_string(rest, name);
}

bool feed_successors_next(struct bytes *rest, struct feed_successor *out)
{
    struct bytes name, value;

    *out = (struct feed_successor){.id.len = 0};
    if (!skip(rest, "[{") && !skip(rest, ",{")) return false;
    do {
        if (!take_string(rest, &name) || !skip(rest, ":")) return false;
        if (!take_string(rest, &value)) {
            const bool is_array = rest->len > 0 && rest->at[0] == '[';
            value = take_run(rest, is_array ? "]" : ",}", false);
            if (is_array && !skip(rest, "]")) return false;
        }
        if (bytes_equal(name, BYTES_OF("stream"))) out->stream = value;
        if (bytes_equal(name, BYTES_OF("id"))) out->id = value;
        if (bytes_equal(name, BYTES_OF("after"))) out->after = value;
    } while (skip(rest, ","));
    return skip(rest, "}");
}

bool feed_next_is_valid(struct bytes next)
{
    struct feed_successor successor;
    struct feed_name parts;
    struct bytes source;

    do {
        if (!feed_successors_next(&next, &successor) ||
            !feed_name_parse(successor.stream, &parts) || !feed_id_is_valid(successor.id))
            return false;
        while (feed_sources_next(&successor.after, &source))
            if (!feed_name_parse(source, &parts)) return false;
        if (successor.after.len > 0) return false;
    } while (!bytes_equal(next, BYTES_OF("]")));
    return true;
}
