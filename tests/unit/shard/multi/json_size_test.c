/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the stored size of a JSON array in MODE multi follows its length, for several patterns
 * of inserts. With an argument, the program prints the sizes after that number of inserts. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/prng.h"
#include "shard/multi/site_json.h"
#include "shard/shard_world.h"

enum { ELEMENT_BYTES_MAX = 150, INSERTS = 2000 };

static const struct pattern {
    const char *name;
    uint32_t n_servers, count;       /* The servers take turns to insert `count` elements. */
    uint32_t numerator, denominator; /* The index as a part of the length, or 0 for a random one. */
    int32_t offset;                  /* This is added to the index. */
} patterns[] = {
    {"at the end", 1, 1, 1, 1, 0},
    {"at the start", 1, 1, 0, 1, 0},
    {"after the first", 1, 1, 0, 1, 1},
    {"before the last", 2, 1, 1, 1, -1},
    {"anywhere", 2, 2, 0, 0, 0},
    {"in the middle", 1, 1, 1, 2, 0},
    {"in the middle, by two servers", 2, 1, 1, 2, 0},
    {"at two sevenths", 1, 1, 2, 7, 0},
    {"pairs after the first", 2, 2, 0, 1, 1},
    {"nested pairs", 1, 2, 1, 2, 0},
    {"nested pairs, by two servers", 2, 2, 1, 2, 0},
    {"nested pairs, by three servers", 3, 2, 1, 2, 0},
    {"pairs at a third", 1, 2, 1, 3, 0},
    {"nested triples", 1, 3, 1, 3, 0},
    {"triples in the middle", 1, 3, 1, 2, 0},
};

static void expect_array(struct shard_world *w, const uint32_t *elements, uint32_t n)
{
    struct buf text = buf_new(&w->mem), reply = text;

    for (uint32_t i = 0; i < n; i++)
        buf_putf(&text, "%c%" PRIu32, i == 0 ? '[' : ',', elements[i]);
    buf_putf(&reply, "$%zu\r\n", text.len + 1);
    buf_put(&reply, text.at, text.len);
    buf_put(&reply, "]\r\n", sizeof "]\r\n");
    shards_expect(w, 1, "JSON.GET k", (const char *)reply.at);
    buf_free(&text);
    buf_free(&reply);
}

/* Returns the stored bytes for each element. */
static uint64_t measure(const struct pattern *p, uint32_t n_inserts)
{
    const struct policy policy = policy_default(MODE_MULTI);
    struct shard_world *w = shards_new_leaderless(p->n_servers, &policy);
    uint32_t *elements = calloc(2 + (size_t)n_inserts * p->count, sizeof *elements), n = 2;
    struct prng prng = prng_seed(1);
    char line[100];

    shards_expect(w, 1, "JSON.SET k $ [0,0]", "+OK\r\n");
    for (uint32_t i = 0; i < n_inserts; i++, n += p->count) {
        const uint32_t at = p->denominator == 0
                                ? (uint32_t)prng_below(&prng, n + 1)
                                : n * p->numerator / p->denominator + (uint32_t)p->offset;
        int len = snprintf(line, sizeof line, "JSON.ARRINSERT k $ %" PRIu32, at);

        memmove(elements + at + p->count, elements + at, (n - at) * sizeof *elements);
        for (uint32_t k = 0; k < p->count; k++) {
            elements[at + k] = n + k;
            len += snprintf(line + len, sizeof line - (size_t)len, " %" PRIu32, n + k);
        }
        shards_expect(w, 1 + i % p->n_servers, line, NULL);
    }
    expect_array(w, elements, n);
    shards_expect(w, 1, "MEMORY USAGE k", NULL);
    const uint64_t bytes = strtoull((const char *)w->reply.at + 1, NULL, 10);
    free(elements);
    shards_free(w);
    return bytes / n;
}

static void size_follows_the_length(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++) {
        const uint64_t bytes = measure(&patterns[i], unit_is_quick() ? INSERTS / 10 : INSERTS);

        if (bytes < 10 || bytes > ELEMENT_BYTES_MAX)
            fail_msg("%s: %" PRIu64 " bytes for each element", patterns[i].name, bytes);
    }
}

static uint64_t count_cells(struct shard *s)
{
    struct store_crdt_collection sb;

    site_collection_open(s, &sb, BYTES_OF("k"), s->applied);
    const uint64_t n = sb.crdt.cells.c.tree.count;
    crdt_collection_close(&sb.crdt);
    return n;
}

/* The tree of cells also has the index by cleanup time, so a hidden version adds to its size. */
static void cleanup_removes_marks_and_overridden_renewals(void **state)
{
    const struct policy policy = policy_default(MODE_MULTI);
    struct shard_world *w = shards_new_leaderless(2, &policy);
    struct shard *s = w->replicas[1].shard;
    (void)state;

    shards_expect(w, 1, "JSON.SET k $ {\"a\":1,\"b\":[2]}", "+OK\r\n");
    const uint64_t n_cells = count_cells(s);
    shards_expect(w, 1, "JSON.SET k $ {\"a\":1,\"b\":[2,3],\"c\":4}", "+OK\r\n");
    shards_expect(w, 1, "JSON.SET k $ {\"a\":1,\"b\":[2]}", "+OK\r\n");
    assert_true(count_cells(s) > n_cells);
    for (int round = 0; round < 100 && count_cells(s) > n_cells; round++) {
        w->now.ns += 250 * NS_PER_MS;
        w->wall.ms += 250;
        shards_run(w, 1);
        (void)shard_remove_expired(s, w->wall, w->now);
        (void)shard_remove_expired(w->replicas[2].shard, w->wall, w->now);
    }
    assert_int_equal(count_cells(s), n_cells);
    shards_expect(w, 2, "JSON.GET k", "$15\r\n{\"a\":1,\"b\":[2]}\r\n");
    shards_free(w);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(size_follows_the_length),
        cmocka_unit_test(cleanup_removes_marks_and_overridden_renewals)};

    if (argc == 1) return cmocka_run_group_tests(tests, NULL, NULL);
    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++)
        printf("%-32s %6" PRIu64 " bytes for each element\n", patterns[i].name,
               measure(&patterns[i], (uint32_t)strtoul(argv[1], NULL, 10)));
    return 0;
}
