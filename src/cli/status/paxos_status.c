/* SPDX-License-Identifier: Apache-2.0 */
/* Sums and prints the statistics of MODE paxos acceptors. */
#include "cli/status/paxos_status.h"

#include <stdlib.h>

#include "cli/units.h"

static const char *const fields[ACCEPTOR_FIGURES] = {
    [ACCEPTOR_BUCKETS] = "buckets",
    [ACCEPTOR_BALLOTS] = "ballots",
    [ACCEPTOR_BALLOT_CONFLICTS] = "duels-minute",
    [ACCEPTOR_WRITES] = "writes",
    [ACCEPTOR_TRIPS] = "round-trips",
    [ACCEPTOR_AGAIN] = "reads-again",
    [ACCEPTOR_WAITING] = "waiting",
};

static struct acceptor *acceptor_of(struct acceptors *a, const struct value *row)
{
    const struct bytes server = value_text(value_of(row, "name")),
                       keyspace = value_text(value_of(row, "keyspace"));

    for (uint32_t i = 0; i < a->n; i++)
        if (bytes_equal(a->all[i].server, server) && bytes_equal(a->all[i].keyspace, keyspace))
            return &a->all[i];
    a->all = realloc(a->all, (a->n + 1) * sizeof *a->all);
    check(a->all != NULL);
    a->all[a->n] = (struct acceptor){.server = server, .keyspace = keyspace};
    return &a->all[a->n++];
}

static void add(struct acceptor *a, const struct value *row)
{
    const struct value *reaches = value_of(row, "reaches");

    for (uint32_t i = 0; i < ACCEPTOR_FIGURES; i++) {
        const struct value *v = value_of(row, fields[i]);
        if (v == NULL || v->kind != VALUE_INTEGER || v->integer < 0)
            a->silent = true;
        else
            a->sums[i] += v->integer;
    }
    if (reaches == NULL || reaches->kind != VALUE_ARRAY) return;
    if (a->reaches == NULL || reaches->n < a->reaches->n) a->reaches = reaches;
}

struct acceptors acceptors_of(const struct value *shards)
{
    const uint32_t n = shards->kind == VALUE_ARRAY ? shards->n : 0;
    const struct value *row = shards + 1;
    struct acceptors a = {NULL, 0};

    for (uint32_t i = 0; i < n; i++, row += row->span)
        if (bytes_equal(value_text(value_of(row, "role")), BYTES_OF("acceptor")))
            add(acceptor_of(&a, row), row);
    return a;
}

void acceptors_free(struct acceptors *a)
{
    free(a->all);
    *a = (struct acceptors){NULL, 0};
}

static void put_reaches(struct grid *g, const struct value *reaches)
{
    char text[256] = "";
    size_t len = 0;

    for (uint32_t i = 0; reaches != NULL && i < reaches->n && len < sizeof text; i++) {
        const struct bytes name = value_text(value_at(reaches, i));
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%.*s", i > 0 ? ", " : "",
                                (int)name.len, (const char *)name.at);
    }
    grid_putf(g, len > 0 ? TONE_PLAIN : TONE_BAD, "%s", len > 0 ? text : "none");
}

static void put_acceptor(struct grid *g, const struct acceptor *a)
{
    const int64_t writes = a->sums[ACCEPTOR_WRITES];
    char text[UNIT_TEXT_MAX];

    grid_put(g, a->server, TONE_PLAIN);
    grid_put(g, a->keyspace, TONE_PLAIN);
    if (a->silent) {
        for (int i = 0; i < 7; i++)
            grid_put(g, BYTES_OF(""), TONE_PLAIN);
        return;
    }
    put_reaches(g, a->reaches);
    for (uint32_t i = ACCEPTOR_BUCKETS; i <= ACCEPTOR_BALLOTS; i++)
        grid_putf(g, TONE_PLAIN, "%s", count_text((uint64_t)a->sums[i], text));
    grid_putf(g, TONE_PLAIN, "%lld/min", (long long)a->sums[ACCEPTOR_BALLOT_CONFLICTS]);
    if (writes > 0)
        grid_putf(g, TONE_PLAIN, "%.2f", (double)a->sums[ACCEPTOR_TRIPS] / (double)writes);
    else
        grid_put(g, BYTES_OF(""), TONE_PLAIN);
    for (uint32_t i = ACCEPTOR_AGAIN; i <= ACCEPTOR_WAITING; i++)
        grid_putf(g, TONE_PLAIN, "%s", count_text((uint64_t)a->sums[i], text));
}

bool acceptors_print(const struct acceptors *a, FILE *out, bool all, bool coloured)
{
    static const struct grid_column columns[] = {
        {"SERVER", GRID_TEXT},        {"KEYSPACE", GRID_TEXT},       {"REACHES", GRID_TEXT},
        {"SLOTS", GRID_NUMBER},       {"BALLOTS", GRID_NUMBER},      {"CONFLICTS", GRID_NUMBER},
        {"TRIPS/WRITE", GRID_NUMBER}, {"READ RETRIES", GRID_NUMBER}, {"WAITING", GRID_NUMBER}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);

    g.all = all;
    g.n_names = 2;
    for (uint32_t i = 0; i < a->n; i++)
        put_acceptor(&g, &a->all[i]);
    const bool whole = grid_print(&g, out, coloured);
    grid_free(&g);
    return whole;
}
