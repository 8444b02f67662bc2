/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rounds that horizon.h describes. */
#include "data/archive/horizon.h"

#include "base/mutation.h"

struct horizon horizon_new(struct mem *mem)
{
    return (struct horizon){.streams = hmap_new(mem), .step = HORIZON_DONE};
}

static struct horizon_stream *next_stream(const struct horizon *h, uint64_t *at)
{
    uint64_t shard;
    void *stream;

    return hmap_next(&h->streams, at, &shard, &stream) ? stream : NULL;
}

static struct horizon_stream *get_shard_stream(const struct horizon *h, uint32_t shard)
{
    struct horizon_stream *s = hmap_find(&h->streams, shard);

    check(s != NULL);
    return s;
}

void horizon_free(struct horizon *h)
{
    struct horizon_stream *s;

    for (uint64_t at = 0; (s = next_stream(h, &at)) != NULL;)
        mem_free(h->streams.mem, s, sizeof *s);
    hmap_free(&h->streams);
}

static void end_restorable_span(struct horizon *h)
{
    struct horizon_stream *s;

    if (h->to_ms > h->newest_ms) h->newest_ms = h->to_ms;
    h->from_ms = 0;
    h->step = HORIZON_DONE;
    for (uint64_t at = 0; (s = next_stream(h, &at)) != NULL;)
        s->step = HORIZON_DONE;
}

void horizon_add_stream(struct horizon *h, uint32_t shard, bool has_snapshot, uint64_t read_index)
{
    struct horizon_stream *s = mem_alloc(h->streams.mem, sizeof *s);

    if (!has_snapshot) end_restorable_span(h);
    *s = (struct horizon_stream){
        .shard = shard, .step = h->step, .has_snapshot = has_snapshot, .read_index = read_index};
    const void *old = hmap_put(&h->streams, shard, s);
    check(old == NULL);
}

static void free_stream(struct horizon *h, uint32_t shard)
{
    struct horizon_stream *s = hmap_remove(&h->streams, shard);

    if (s != NULL) mem_free(h->streams.mem, s, sizeof *s);
}

void horizon_remove_stream(struct horizon *h, uint32_t shard)
{
    free_stream(h, shard);
    end_restorable_span(h);
}

void horizon_on_entry(struct horizon *h, uint32_t shard, uint64_t index, int64_t time_ms)
{
    struct horizon_stream *s = get_shard_stream(h, shard);

    s->has_snapshot = true;
    s->read_index = index;
    if (time_ms > h->newest_ms) h->newest_ms = time_ms;
}

/* The feed of a shard that a resharding created starts at an id with index 0, which stands for the
 * end of the copied data. Until the shard's first write, no entry reports the real index of that
 * end. */
void horizon_on_empty_read(struct horizon *h, uint32_t shard)
{
    struct horizon_stream *s = get_shard_stream(h, shard);

    if (s->has_snapshot && s->read_index == 0) s->read_index = s->empty_index;
}

void horizon_finish_stream(struct horizon *h, uint32_t shard)
{
    get_shard_stream(h, shard)->is_finished = true;
}

void horizon_begin_round(struct horizon *h)
{
    struct horizon_stream *s;

    if (h->step != HORIZON_DONE || h->streams.count == 0) return;
    for (uint64_t at = 0; (s = next_stream(h, &at)) != NULL;)
        if (!s->has_snapshot) return;
    h->step = HORIZON_QUERY_LIMIT;
    h->round_ms = INT64_MAX;
    for (uint64_t at = 0; (s = next_stream(h, &at)) != NULL;)
        s->step = HORIZON_QUERY_LIMIT;
}

bool horizon_needs_stream_info(const struct horizon *h, uint32_t shard)
{
    const struct horizon_stream *s = get_shard_stream(h, shard);

    return !s->is_finished &&
           (s->step == HORIZON_QUERY_LIMIT || s->step == HORIZON_QUERY_PREPARED ||
            s->step == HORIZON_QUERY_RESOLVED);
}

void horizon_on_stream_info(struct horizon *h, uint32_t shard, const struct horizon_info *info)
{
    struct horizon_stream *s = get_shard_stream(h, shard);

    if (info->is_empty) s->empty_index = info->last_index;
    /* Wait for a watermark. A shard that reports none may have been resharded into shards that this
     * round does not know yet. */
    if (info->watermark_ms == 0) return;
    if (info->watermark_ms > h->newest_ms) h->newest_ms = info->watermark_ms;
    if (s->step == HORIZON_QUERY_LIMIT) {
        const bool is_skipped = MUTATED(h->bug_skips_prepared) && info->prepared_index != 0;
        if (!is_skipped && info->watermark_ms < h->round_ms) h->round_ms = info->watermark_ms;
        s->limit = info->last_index;
        s->step = HORIZON_HAS_LIMIT;
    }
    if (s->step == HORIZON_QUERY_PREPARED) {
        s->awaited_index = info->last_index;
        s->step = HORIZON_QUERY_RESOLVED;
    }
    if (s->step == HORIZON_QUERY_RESOLVED &&
        (info->prepared_index == 0 || info->prepared_index > s->awaited_index ||
         MUTATED(h->bug_skips_prepared))) {
        s->awaited_index = info->last_index;
        s->step = HORIZON_READING;
    }
}

/* Takes the steps that need no reply, and returns whether all streams are at `step`. */
static bool advance_streams_to_step(struct horizon *h, enum horizon_step step)
{
    struct horizon_stream *s;
    bool all = true;

    for (uint64_t at = 0; (s = next_stream(h, &at)) != NULL;) {
        if (s->is_finished && s->step == HORIZON_QUERY_LIMIT) s->limit = s->read_index;
        if (s->is_finished) s->step = step;
        if (s->step == HORIZON_READING && s->read_index >= s->awaited_index) s->step = HORIZON_DONE;
        all = all && s->step == step;
    }
    return all;
}

bool horizon_advance(struct horizon *h)
{
    struct horizon_stream *s;

    if (h->step == HORIZON_QUERY_LIMIT && advance_streams_to_step(h, HORIZON_HAS_LIMIT)) {
        h->step = HORIZON_QUERY_PREPARED;
        for (uint64_t at = 0; (s = next_stream(h, &at)) != NULL;)
            s->step = HORIZON_QUERY_PREPARED;
    }
    if (h->step != HORIZON_QUERY_PREPARED || !advance_streams_to_step(h, HORIZON_DONE))
        return false;
    h->step = HORIZON_DONE;
    if (h->round_ms > h->newest_ms) return false; /* No shard has reported a time. */
    if (h->from_ms == 0) h->from_ms = h->newest_ms + 1;
    if (h->round_ms < h->from_ms || h->round_ms <= h->to_ms) return false;
    h->to_ms = h->round_ms;
    return true;
}
