/* SPDX-License-Identifier: Apache-2.0 */
/* Feeds random logs through the cut queue, restarts it from the saved positions, and checks that
 * `is_cut` is true only at a cut, and that every write is released once and in its key's order. */
#include "mirror/feed/cut_queue.h"

#include <stdio.h>

#include "base/minmax.h"
#include "base/prng.h"
#include "base/text.h"
#include "mem_test_alloc.h"
#include "unit.h"

enum { N_STREAMS = 4, N_ENTRIES = 60, N_KEYS = 3, GROUPED_STREAM = N_STREAMS - 1, ID_MAX = 16 };
enum { MERGED_STREAM = 1 };

/* Stream 0 is the catalog. The last stream has groups of entries, as in MODE multi. */
struct log_entry {
    int64_t commit_ms, closed_ms;
    bool shows_commit;
    uint32_t key;
    int64_t earliest_ms; /* The earliest commit time of a merged entry's parts, or else 0. */
};

/* What a target stores. */
struct applied {
    uint8_t counts[N_STREAMS][N_ENTRIES];
    struct {
        char id[ID_MAX], ahead_id[ID_MAX];
        int64_t before_ms, floor_ms;
    } positions[N_STREAMS];
};

struct world {
    struct prng prng;
    struct mem mem;
    struct log_entry logs[N_STREAMS][N_ENTRIES];
    struct cut_queue queue;
    struct cut_stream streams[N_STREAMS];
    uint32_t n_read[N_STREAMS];
    struct applied staged, stored;
    bool has_merged_entries, has_violation;
};

static uint32_t pick(struct world *w, uint32_t n)
{
    return (uint32_t)prng_below(&w->prng, n);
}

/* An entry may have an old commit time, like the part of a transaction that was resolved late. */
static void make_log(struct world *w, uint32_t stream)
{
    struct log_entry *log = w->logs[stream];
    int64_t now_ms = 100, key_ms[N_KEYS] = {0}, earliest_ms = INT64_MAX;
    const bool is_ordered = stream == 0 || stream == GROUPED_STREAM;

    for (uint32_t i = 0; i < N_ENTRIES; i++) {
        const uint32_t key = pick(w, N_KEYS);
        now_ms += pick(w, 8);
        key_ms[key] = max_i64(key_ms[key], now_ms - (is_ordered ? 0 : pick(w, 30)));
        log[i] = (struct log_entry){
            key_ms[key], 0, stream != GROUPED_STREAM || i == N_ENTRIES - 1 || pick(w, 4) == 0, key,
            0};
        if (w->has_merged_entries && stream == MERGED_STREAM && pick(w, 8) == 0)
            log[i].earliest_ms = log[i].commit_ms - pick(w, 30);
    }
    for (uint32_t i = N_ENTRIES; i-- > 0;) {
        if (!log[i].shows_commit) log[i].commit_ms = log[i + 1].commit_ms;
        log[i].closed_ms = min_i64(earliest_ms, now_ms + 1000);
        if (is_ordered) log[i].closed_ms = log[i].shows_commit ? log[i].commit_ms : 0;
        earliest_ms = min_i64(earliest_ms,
                              log[i].earliest_ms != 0 ? log[i].earliest_ms : log[i].commit_ms);
    }
}

static uint32_t count_entries_up_to(struct bytes id)
{
    int64_t n;

    check(parse_i64((struct bytes){id.at + 2, id.len - 2}, &n));
    return (uint32_t)n;
}

static void start_queue(struct world *w)
{
    w->staged = w->stored;
    w->queue.n_catalog_pushed = w->queue.n_catalog_released = 0;
    for (uint32_t i = 0; i < N_STREAMS; i++) {
        const struct cut_position position = {
            bytes_of_str(w->stored.positions[i].id), bytes_of_str(w->stored.positions[i].ahead_id),
            w->stored.positions[i].before_ms, w->stored.positions[i].floor_ms};
        w->streams[i] = (struct cut_stream){.first_slot = i, .last_slot = i};
        cut_queue_add(&w->queue, &w->streams[i], &position, NULL);
        w->n_read[i] = count_entries_up_to(position.id);
    }
}

static void stop_queue(struct world *w)
{
    for (uint32_t i = 0; i < N_STREAMS; i++)
        cut_queue_remove(&w->queue, &w->streams[i]);
    assert_int_equal(w->queue.bytes, 0);
}

static void read_entry(struct world *w, uint32_t stream)
{
    struct cut_stream *s = &w->streams[stream];
    char id[ID_MAX];

    if (w->n_read[stream] == N_ENTRIES) {
        s->closed_ms = 100000;
        return;
    }
    const struct log_entry *e = &w->logs[stream][w->n_read[stream]++];
    snprintf(id, sizeof id, "1-%u", w->n_read[stream]);
    s->closed_ms = max_i64(s->closed_ms, e->closed_ms);
    cut_queue_push(&w->queue, s,
                   &(struct cluster_entry){.id = bytes_of_str(id),
                                           .effects = BYTES_OF("write"),
                                           .commit_ms = e->shows_commit ? e->commit_ms : 0,
                                           .is_merged = e->earliest_ms != 0,
                                           .closed_ms = s->closed_ms});
}

static void on_release(void *context, struct cut_stream *s, const struct released_entry *e)
{
    struct world *w = context;
    const uint32_t stream = (uint32_t)(s - w->streams), at = count_entries_up_to(e->id) - 1;
    const struct log_entry *log = w->logs[stream];

    w->has_violation |= w->staged.counts[stream][at]++ > 0;
    for (uint32_t i = 0; i < at; i++)
        w->has_violation |= (log[i].key == log[at].key || log[i].earliest_ms != 0 ||
                             log[at].earliest_ms != 0) &&
                            w->staged.counts[stream][i] == 0;
    /* A change of the catalog follows all earlier writes. A merged entry may wait for a later write,
     * which the keys of a DROP or an ADOPT never do. */
    for (uint32_t other = w->has_merged_entries ? MERGED_STREAM + 1 : 1;
         stream == 0 && other < N_STREAMS; other++)
        for (uint32_t i = 0; i < N_ENTRIES; i++)
            w->has_violation |= w->logs[other][i].commit_ms <= log[at].commit_ms &&
                                w->staged.counts[other][i] == 0;
}

static void store_cut(struct world *w, int64_t time_ms)
{
    for (uint32_t s = 0; s < N_STREAMS; s++) {
        const struct cut_position p = cut_stream_position(&w->streams[s]);
        for (uint32_t i = 0; i < N_ENTRIES; i++)
            w->has_violation |= w->staged.counts[s][i] != (w->logs[s][i].commit_ms < time_ms) ||
                                (w->logs[s][i].earliest_ms != 0 &&
                                 w->staged.counts[s][i] != (w->logs[s][i].earliest_ms < time_ms));
        memset(&w->staged.positions[s], 0, sizeof w->staged.positions[s]);
        memcpy(w->staged.positions[s].id, p.id.at, p.id.len);
        if (p.ahead_id.len > 0)
            memcpy(w->staged.positions[s].ahead_id, p.ahead_id.at, p.ahead_id.len);
        w->staged.positions[s].before_ms = p.before_ms;
        w->staged.positions[s].floor_ms = p.floor_ms;
    }
    w->stored = w->staged;
}

static bool is_everything_stored(const struct world *w)
{
    for (uint32_t s = 0; s < N_STREAMS; s++)
        if (memchr(w->stored.counts[s], 0, N_ENTRIES) != NULL) return false;
    return true;
}

/* Returns whether the run has kept all rules. */
static bool run_world(uint64_t seed, bool has_merged_entries, bool has_bug)
{
    struct world w = {
        .prng = prng_seed(seed), .mem = mem_for_test(), .has_merged_entries = has_merged_entries};

    w.queue = (struct cut_queue){
        .mem = &w.mem, .batch_bytes = 100 + pick(&w, 3000), .bug_forgets_ahead = has_bug};
    for (uint32_t s = 0; s < N_STREAMS; s++) {
        make_log(&w, s);
        strcpy(w.stored.positions[s].id, "1-0");
    }
    start_queue(&w);
    for (uint32_t step = 0; !w.has_violation && !is_everything_stored(&w); step++) {
        assert_true(step < 20000);
        for (uint32_t stream = pick(&w, N_STREAMS), n = pick(&w, 12); n > 0; n--)
            read_entry(&w, stream);
        const struct cut_batch b = cut_queue_release(&w.queue, pick(&w, 10) == 0, on_release, &w);
        if (b.is_cut) store_cut(&w, b.time_ms);
        if (pick(&w, 25) > 0 || step > 2000) continue;
        stop_queue(&w);
        start_queue(&w);
    }
    stop_queue(&w);
    return !w.has_violation;
}

static void test_batches_are_cuts_across_restarts(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(1000); seed++)
        if (!run_world(seed, false, false) || !run_world(seed, true, false))
            fail_msg("seed %llu", (unsigned long long)seed);
}

static void test_forgetting_the_entries_ahead_is_caught(void **state)
{
    uint64_t seed = 1;

    (void)state;
    while (seed <= 50 && run_world(seed, false, true))
        seed++;
    assert_true(seed <= 50);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_batches_are_cuts_across_restarts),
        cmocka_unit_test(test_forgetting_the_entries_ahead_is_caught),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
