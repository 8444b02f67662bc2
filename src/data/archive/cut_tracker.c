/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the closed times of feed streams. See cut_tracker.h. */
#include "data/archive/cut_tracker.h"

#include "base/check.h"
#include "base/minmax.h"
#include "base/mutation.h"

struct stream_times {
    int64_t closed_ms, promised_ms;
    /* The earliest commit time of the parts that were read since the stream's last request. */
    int64_t promise_limit_ms;
};

static struct stream_times *next_stream(const struct cut_tracker *t, uint64_t *at)
{
    uint64_t shard;
    void *stream;

    return hmap_next(&t->streams, at, &shard, &stream) ? stream : NULL;
}

static struct stream_times *get_stream(const struct cut_tracker *t, uint32_t shard)
{
    struct stream_times *s = hmap_find(&t->streams, shard);

    check(s != NULL);
    return s;
}

struct cut_tracker cut_tracker_new(struct mem *mem)
{
    return (struct cut_tracker){.streams = hmap_new(mem)};
}

void cut_tracker_free(struct cut_tracker *t)
{
    struct stream_times *s;

    for (uint64_t at = 0; (s = next_stream(t, &at)) != NULL;)
        mem_free(t->streams.mem, s, sizeof *s);
    hmap_free(&t->streams);
}

void cut_tracker_add_stream(struct cut_tracker *t, uint32_t shard)
{
    struct stream_times *s = mem_alloc(t->streams.mem, sizeof *s);

    *s = (struct stream_times){.promise_limit_ms = INT64_MAX};
    cut_tracker_remove_stream(t, shard);
    (void)hmap_put(&t->streams, shard, s);
}

void cut_tracker_remove_stream(struct cut_tracker *t, uint32_t shard)
{
    struct stream_times *s = hmap_remove(&t->streams, shard);

    if (s != NULL) mem_free(t->streams.mem, s, sizeof *s);
}

static void lower_promises(struct cut_tracker *t, int64_t time_ms)
{
    struct stream_times *s;

    for (uint64_t at = 0; (s = next_stream(t, &at)) != NULL;) {
        s->promised_ms = min_i64(s->promised_ms, time_ms);
        s->promise_limit_ms = min_i64(s->promise_limit_ms, time_ms);
    }
}

void cut_tracker_on_reply(struct cut_tracker *t, uint32_t shard, struct cut_progress progress)
{
    struct stream_times *s = get_stream(t, shard);

    if (progress.earliest_part_ms != 0 && !MUTATED(t->bug_trusts_promises))
        lower_promises(t, progress.earliest_part_ms);
    s->closed_ms = max_i64(s->closed_ms, progress.closed_ms);
    s->promised_ms = max_i64(s->promised_ms, min_i64(progress.promised_ms, s->promise_limit_ms));
    s->promise_limit_ms = INT64_MAX;
}

void cut_tracker_on_forced_failover(struct cut_tracker *t, uint32_t shard, int64_t time_ms)
{
    struct stream_times *s = get_stream(t, shard);

    s->closed_ms = min_i64(s->closed_ms, time_ms);
    s->promised_ms = min_i64(s->promised_ms, time_ms);
    s->promise_limit_ms = 0;
}

int64_t cut_tracker_closed_time(const struct cut_tracker *t, uint32_t shard)
{
    const struct stream_times *s = get_stream(t, shard);

    return max_i64(s->closed_ms, s->promised_ms);
}
