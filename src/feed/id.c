/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats ids. See id.h. */
#include "feed/id.h"

#include "replication/raft/raft.h"

static bool read_number(struct cursor *in, uint64_t *out)
{
    const uint8_t *start = in->at;

    for (*out = 0; in->at < in->end && *in->at >= '0' && *in->at <= '9'; in->at++)
        if (__builtin_mul_overflow(*out, 10, out) ||
            __builtin_add_overflow(*out, *in->at - '0', out))
            return false;
    return in->at > start;
}

bool feed_id_parse(struct bytes text, struct feed_id *out)
{
    struct cursor in = cursor_of(text);
    uint8_t dash;

    *out = (struct feed_id){0};
    if (!read_number(&in, &out->term.v)) return false;
    if (!get_u8(&in, &dash)) return out->term.v == 0;
    return dash == '-' && read_number(&in, &out->index.v) && cursor_remaining(&in) == 0;
}

/* Writes `v` so that it ends before `end`, and returns the first digit. */
static char *format_u64_backwards(char *end, uint64_t v)
{
    do {
        *--end = (char)('0' + v % 10);
        v /= 10;
    } while (v > 0);
    return end;
}

struct bytes feed_id_format(struct feed_id id, char out[FEED_ID_MAX])
{
    char *start = format_u64_backwards(out + FEED_ID_MAX, id.index.v);

    *--start = '-';
    start = format_u64_backwards(start, id.term.v);
    return (struct bytes){(const uint8_t *)start, (size_t)(out + FEED_ID_MAX - start)};
}

struct feed_id feed_id_at(const struct shard *shard, struct log_index index)
{
    return (struct feed_id){raft_term_at(shard_raft(shard), index), index};
}
