/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates how many elements a request reads or writes, before the request runs (steps.h).
 * An estimate that is too high costs a few microseconds and a separate log entry. So the common
 * commands on large collections have their own estimates, and any other command is assumed to visit
 * all elements of its keys. */
#include "base/minmax.h"
#include "base/text.h"
#include "data/multi/extents.h"
#include "data/stream/stream_tree.h"
#include "shard/multi/site.h"

enum {
    PAYLOAD_BYTES_PER_ELEMENT =
        4,                    /* A low estimate for the payload of RESTORE, and for JSON text. */
    AUTOCLAIM_ATTEMPTS = 10,  /* XAUTOCLAIM examines this many entries for each one in COUNT. */
    LONG_NAME_ELEMENTS = 128, /* An element with a long name counts as this many. */
};

struct sized_command {
    struct shard *shard;
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
    struct wall_time now;
};

struct key_size {
    uint64_t count;  /* The number of elements. */
    uint64_t length; /* The same, but without a stream's groups, consumers and pending entries. */
    uint64_t weight; /* The work of one element, relative to an element with a short name. */
};

static struct key_size find_key_size(const struct sized_command *c, struct bytes key)
{
    struct collection elements;
    struct item item;

    if (key.len > KEY_MAX || !store_find(c->shard->store, key, &item) ||
        !meta_is_crdt_collection(item.meta) || !crdt_collection_to_visible_item(&item, c->now.ms))
        return (struct key_size){0};
    collection_open(&elements, item.value, NULL, c->shard->config.mem);
    struct key_size size = {.weight = elements.tree.has_long_keys ? LONG_NAME_ELEMENTS : 1};
    if (item.type == ITEM_STREAM) {
        size.count = elements.tree.count;
        size.length = stream_head_decode(elements.head).length;
    } else {
        size.count = size.length = collection_count(&elements, item.type);
    }
    collection_close(&elements);
    return size;
}

/* Returns the size of the command's keys. The search ends once the result exceeds `limit`. */
static uint64_t count_all_elements(const struct sized_command *c, uint64_t limit)
{
    uint64_t count = 0;
    uint32_t at = 0;

    while (count <= limit && (at = command_next_key(c->command, at, c->args, c->n_args)) != 0) {
        const struct key_size size = find_key_size(c, c->args[at]);
        count += size.count * size.weight;
    }
    return count;
}

/* Handles "command key start stop", which visits the elements inside that range of ranks, or
 * with `is_outside` all others. */
static uint64_t count_range(const struct sized_command *c, bool is_outside)
{
    const struct key_size size = find_key_size(c, c->args[1]);
    const int64_t count = (int64_t)size.count;
    int64_t start, stop;

    if (!parse_i64(c->args[2], &start) || !parse_i64(c->args[3], &stop))
        return size.count * size.weight;
    if (start < 0) start = start < -count ? 0 : start + count;
    stop = stop < 0 ? stop + count : stop < count ? stop : count - 1;
    const uint64_t inside = start <= stop ? (uint64_t)(stop - start) + 1 : 0;
    return (is_outside ? size.count - inside : inside) * size.weight;
}

/* Handles "command key [count]". */
static uint64_t count_argument(const struct sized_command *c, uint64_t limit)
{
    int64_t n;

    if (c->n_args < 3 || !parse_i64(c->args[2], &n)) return 0;
    const uint64_t count = n < 0 ? -(uint64_t)n : (uint64_t)n;
    return count <= limit ? count : limit + 1;
}

/* Handles a command that visits `factor` times as many elements as its option COUNT says. The
 * search for that option starts at argument `from`. Returns `absent` if there is no such option. */
static uint64_t count_option(const struct sized_command *c, uint32_t from, uint64_t factor,
                             uint64_t absent)
{
    int64_t n;

    for (uint32_t i = from; i + 1 < c->n_args && !bytes_equal_nocase(c->args[i], "streams"); i++)
        if (bytes_equal_nocase(c->args[i], "count") && parse_i64(c->args[i + 1], &n) && n > 0)
            return min_u64((uint64_t)n, UINT32_MAX) * factor;
    return absent;
}

/* Handles a stream read, which visits all entries unless the option COUNT limits the read. */
static uint64_t count_stream_read(const struct sized_command *c, uint32_t from, uint64_t limit)
{
    const uint64_t count = count_option(c, from, 1, UINT64_MAX);

    return count <= limit ? count : count_all_elements(c, limit);
}

/* Handles XADD and XTRIM, whose options precede the entry. */
static uint64_t count_trimmed_entries(const struct sized_command *c, uint64_t limit)
{
    uint32_t i = 2;
    int64_t kept;

    /* An entry's ID starts with a digit or an asterisk, and an option with a letter. */
    for (; i + 1 < c->n_args && c->args[i].len > 0 && c->args[i].at[0] > '9'; i++) {
        if (bytes_equal_nocase(c->args[i], "minid")) return count_all_elements(c, limit);
        if (!bytes_equal_nocase(c->args[i], "maxlen")) continue;
        if (!parse_i64(c->args[i + 1], &kept) &&
            (i + 2 >= c->n_args || !parse_i64(c->args[i + 2], &kept)))
            return 0;
        const uint64_t length = find_key_size(c, c->args[1]).length;
        return length - min_u64(length, (uint64_t)kept);
    }
    /* LIMIT may precede MAXLEN or MINID. */
    return i > 2 && bytes_equal_nocase(c->args[i - 1], "limit") ? count_all_elements(c, limit) : 0;
}

/* Handles a JSON command. A path can reach the whole document. Only the commands in the switch
 * leave the descendants of their matches alone, and a path without "*", ".." or a filter has few
 * matches. */
static uint64_t count_json_nodes(const struct sized_command *c, uint64_t limit)
{
    const struct bytes path = c->n_args > 2 ? c->args[2] : BYTES_OF("");
    uint64_t bytes = 0;
    bool has_few_matches = true;

    for (uint32_t i = 2; i < c->n_args; i++)
        bytes += c->args[i].len;
    for (size_t i = 0; i < path.len && has_few_matches; i++)
        has_few_matches = strchr("*?:", path.at[i]) == NULL &&
                          (i == 0 || path.at[i] != '.' || path.at[i - 1] != '.');
    switch (has_few_matches ? (int)c->command->id : 0) {
    case COMMAND_JSON_ARRAPPEND:
    case COMMAND_JSON_ARRINSERT:
    case COMMAND_JSON_ARRLEN:
    case COMMAND_JSON_NUMINCRBY:
    case COMMAND_JSON_NUMMULTBY:
    case COMMAND_JSON_OBJLEN:
    case COMMAND_JSON_STRAPPEND:
    case COMMAND_JSON_STRLEN:
    case COMMAND_JSON_TOGGLE:
    case COMMAND_JSON_TYPE: return bytes / PAYLOAD_BYTES_PER_ELEMENT;
    }
    return bytes / PAYLOAD_BYTES_PER_ELEMENT + count_all_elements(c, limit);
}

/* Handles a change of a part of a string, which may copy the string to chunks. The record of a CRDT
 * collection does not show the size of its string. */
static uint64_t count_copied_chunks(const struct sized_command *c, uint64_t limit)
{
    struct item item;

    if (c->args[1].len > KEY_MAX || !store_find(c->shard->store, c->args[1], &item)) return 0;
    return meta_is_crdt_collection(item.meta) ? limit + 1 : item.value.len / EXTENT_CHUNK_BYTES;
}

/* Returns about how many elements the command visits besides those that its arguments name. */
static uint64_t count_visited_elements(const struct sized_command *c, uint64_t limit)
{
    switch ((int)c->command->id) {
    case COMMAND_SET:
    case COMMAND_SETEX:
    case COMMAND_PSETEX:
    case COMMAND_MSET:
    case COMMAND_GEOADD:
    case COMMAND_LINDEX:
    case COMMAND_LSET:
    case COMMAND_LMOVE:
    case COMMAND_RPOPLPUSH:
    case COMMAND_BLPOP:
    case COMMAND_BRPOP:
    case COMMAND_BLMOVE:
    case COMMAND_BRPOPLPUSH: return 0;
    case COMMAND_APPEND:
    case COMMAND_SETRANGE:
    case COMMAND_SETBIT:
    case COMMAND_BITFIELD: return count_copied_chunks(c, limit);
    case COMMAND_UNLINK:
    case COMMAND_RENAMENX:
    case COMMAND_MOVE: return count_all_elements(c, limit);
    case COMMAND_HSCAN:
    case COMMAND_SSCAN:
    case COMMAND_ZSCAN: return count_option(c, 3, 1, 0);
    case COMMAND_LMPOP:
    case COMMAND_BLMPOP:
    case COMMAND_ZMPOP:
    case COMMAND_BZMPOP: return count_option(c, c->n_args - 2, 1, 0);
    case COMMAND_XADD:
    case COMMAND_XTRIM: return count_trimmed_entries(c, limit);
    case COMMAND_XREAD: return count_stream_read(c, 1, limit);
    case COMMAND_XREADGROUP:
    case COMMAND_XRANGE:
    case COMMAND_XREVRANGE: return count_stream_read(c, 4, limit);
    case COMMAND_XAUTOCLAIM: return count_option(c, 6, AUTOCLAIM_ATTEMPTS, 0);
    case COMMAND_RESTORE: return c->args[3].len / PAYLOAD_BYTES_PER_ELEMENT;
    case COMMAND_SPOP:
    case COMMAND_LPOP:
    case COMMAND_RPOP:
    case COMMAND_ZPOPMIN:
    case COMMAND_ZPOPMAX:
    case COMMAND_SRANDMEMBER:
    case COMMAND_HRANDFIELD:
    case COMMAND_ZRANDMEMBER: return count_argument(c, limit);
    case COMMAND_LTRIM: return count_range(c, true);
    case COMMAND_LRANGE:
    case COMMAND_ZREVRANGE:
    case COMMAND_ZREMRANGEBYRANK: return count_range(c, false);
    }
    if (command_is_script(c->command)) return limit + 1;
    if (c->command->id >= COMMAND_JSON_SET && c->command->id <= COMMAND_JSON_RESP)
        return count_json_nodes(c, limit);
    return (c->command->flags & CF_FAST) != 0 ? 0 : count_all_elements(c, limit);
}

bool site_request_may_exceed(struct shard *s, const struct shard_request *q, uint64_t limit)
{
    uint64_t count = 0;

    for (uint32_t i = 0; i < q->n_commands && count <= limit; i++) {
        const struct sized_command c = {s, q->commands[i], q->args[i], q->n_args[i], q->now};
        count += c.n_args / 2 + count_visited_elements(&c, limit);
    }
    return count > limit;
}
