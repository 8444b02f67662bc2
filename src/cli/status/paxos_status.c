/* SPDX-License-Identifier: Apache-2.0 */
/* Sums and prints the statistics of MODE paxos acceptors. */
#include "cli/status/paxos_status.h"

#include <stdlib.h>

#include "libclient/output/units.h"

static const char *const stat_field_names[N_ACCEPTOR_STATS] = {
    [ACCEPTOR_OWNED_SLOTS] = "buckets",
    [ACCEPTOR_BALLOTS] = "ballots",
    [ACCEPTOR_BALLOT_CONFLICTS] = "duels-minute",
    [ACCEPTOR_WRITES] = "writes",
    [ACCEPTOR_WRITE_ROUND_TRIPS] = "round-trips",
    [ACCEPTOR_READ_RETRIES] = "reads-again",
    [ACCEPTOR_WAITING] = "waiting",
};

static struct acceptor_summary *find_or_add_acceptor(struct acceptor_summaries *a,
                                                     const struct resp_value *row)
{
    const struct bytes server = row_get_text(row, "name"), keyspace = row_get_text(row, "keyspace");

    for (uint32_t i = 0; i < a->n; i++)
        if (bytes_equal(a->items[i].server, server) && bytes_equal(a->items[i].keyspace, keyspace))
            return &a->items[i];
    a->items = realloc(a->items, (a->n + 1) * sizeof *a->items);
    check(a->items != NULL);
    a->items[a->n] = (struct acceptor_summary){.server = server, .keyspace = keyspace};
    return &a->items[a->n++];
}

static void accumulate_acceptor_stats(struct acceptor_summary *a, const struct resp_value *row)
{
    const struct resp_value *reaches = value_map_get(row, "reaches");

    for (uint32_t i = 0; i < N_ACCEPTOR_STATS; i++) {
        const struct resp_value *v = value_map_get(row, stat_field_names[i]);
        if (v == NULL || v->kind != VALUE_INTEGER || v->integer < 0)
            a->has_missing_stats = true;
        else
            a->totals[i] += v->integer;
    }
    if (reaches == NULL || reaches->kind != VALUE_ARRAY) return;
    if (a->reachable_peers == NULL || reaches->n < a->reachable_peers->n)
        a->reachable_peers = reaches;
}

struct acceptor_summaries acceptor_summaries_collect(const struct resp_value *shards)
{
    const uint32_t n = shards->kind == VALUE_ARRAY ? shards->n : 0;
    const struct resp_value *row = shards + 1;
    struct acceptor_summaries a = {NULL, 0};

    for (uint32_t i = 0; i < n; i++, row += row->span)
        if (bytes_equal(row_get_text(row, "role"), BYTES_OF("acceptor")))
            accumulate_acceptor_stats(find_or_add_acceptor(&a, row), row);
    return a;
}

void acceptor_summaries_free(struct acceptor_summaries *a)
{
    free(a->items);
    *a = (struct acceptor_summaries){NULL, 0};
}

static void add_reachable_peers_cell(struct text_table *table, const struct resp_value *reaches)
{
    char text[256] = "";
    size_t len = 0;

    for (uint32_t i = 0; reaches != NULL && i < reaches->n && len < sizeof text; i++) {
        const struct bytes name = value_text(value_array_at(reaches, i));
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%.*s", i > 0 ? ", " : "",
                                (int)name.len, (const char *)name.at);
    }
    text_table_addf(table, len > 0 ? STYLE_PLAIN : STYLE_ERROR, "%s", len > 0 ? text : "none");
}

static void add_acceptor_row(struct text_table *table, const struct acceptor_summary *a)
{
    const int64_t writes = a->totals[ACCEPTOR_WRITES];
    char text[UNIT_TEXT_MAX];

    text_table_add(table, a->server, STYLE_PLAIN);
    text_table_add(table, a->keyspace, STYLE_PLAIN);
    if (a->has_missing_stats) {
        for (int i = 0; i < 7; i++)
            text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
        return;
    }
    add_reachable_peers_cell(table, a->reachable_peers);
    for (uint32_t i = ACCEPTOR_OWNED_SLOTS; i <= ACCEPTOR_BALLOTS; i++)
        text_table_addf(table, STYLE_PLAIN, "%s", format_human_count((uint64_t)a->totals[i], text));
    text_table_addf(table, STYLE_PLAIN, "%lld/min",
                    (long long)a->totals[ACCEPTOR_BALLOT_CONFLICTS]);
    if (writes > 0)
        text_table_addf(table, STYLE_PLAIN, "%.2f",
                        (double)a->totals[ACCEPTOR_WRITE_ROUND_TRIPS] / (double)writes);
    else
        text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
    for (uint32_t i = ACCEPTOR_READ_RETRIES; i <= ACCEPTOR_WAITING; i++)
        text_table_addf(table, STYLE_PLAIN, "%s", format_human_count((uint64_t)a->totals[i], text));
}

bool acceptor_summaries_print(const struct acceptor_summaries *a, FILE *out, bool all,
                              bool coloured)
{
    static const struct text_column columns[] = {
        {"SERVER", COLUMN_TEXT},        {"KEYSPACE", COLUMN_TEXT},
        {"REACHES", COLUMN_TEXT},       {"SLOTS", COLUMN_NUMBER},
        {"BALLOTS", COLUMN_NUMBER},     {"CONFLICTS", COLUMN_NUMBER},
        {"TRIPS/WRITE", COLUMN_NUMBER}, {"READ RETRIES", COLUMN_NUMBER},
        {"WAITING", COLUMN_NUMBER}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    table.show_all = all;
    table.n_id_columns = 2;
    for (uint32_t i = 0; i < a->n; i++)
        add_acceptor_row(&table, &a->items[i]);
    const bool shows_all_columns = text_table_print(&table, out, coloured);
    text_table_free(&table);
    return shows_all_columns;
}
