/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats ids. See id.h. */
#include "feed/id.h"

#include "base/text.h"
#include "replication/raft/raft.h"

bool feed_id_parse(struct bytes text, struct feed_id *out)
{
    struct bytes term;

    *out = (struct feed_id){0};
    if (!bytes_pop_until(&text, '-', &term))
        return parse_u64(text, &out->term.v) && out->term.v == 0;
    return parse_u64(term, &out->term.v) && parse_u64(text, &out->index.v);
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
