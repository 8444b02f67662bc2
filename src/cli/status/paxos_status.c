/* SPDX-License-Identifier: Apache-2.0 */
/* Sums and prints the statistics of MODE paxos acceptors. */
#include "cli/status/paxos_status.h"

#include <stdlib.h>

/* The rows of one server for one keyspace. A total is -1 if a shard has reported no statistics. */
struct acceptor_summary {
    struct bytes server, keyspace;
    /* The other replicas that the server reaches, in the shard where they are fewest. */
    const struct resp_value *reaches;
    int64_t slots, ballots, conflicts, writes, round_trips, read_retries, waiting;
};

static void add_to_total(int64_t *total, const struct resp_value *row, const char *field)
{
    const int64_t v = row_get_integer(row, field);

    *total = v < 0 || *total < 0 ? -1 : *total + v;
}

static void add_to_summary(struct acceptor_summary *a, const struct resp_value *row)
{
    const struct resp_value *reaches = value_map_get(row, "reaches");

    a->server = row_get_text(row, "name");
    a->keyspace = row_get_text(row, "keyspace");
    if (reaches != NULL && (a->reaches == NULL || reaches->n < a->reaches->n)) a->reaches = reaches;
    add_to_total(&a->slots, row, "buckets");
    add_to_total(&a->ballots, row, "ballots");
    add_to_total(&a->conflicts, row, "duels-minute");
    add_to_total(&a->writes, row, "writes");
    add_to_total(&a->round_trips, row, "round-trips");
    add_to_total(&a->read_retries, row, "reads-again");
    add_to_total(&a->waiting, row, "waiting");
}

static void add_acceptor_row(struct cell_table *t, const struct acceptor_summary *a)
{
    char names[256] = "none", trips[UNIT_TEXT_MAX] = "";
    size_t len = 0;

    FOR_EACH_ROW (name, a->reaches)
        if (len < sizeof names)
            len += (size_t)snprintf(names + len, sizeof names - len, "%s%.*s", len > 0 ? ", " : "",
                                    BYTES_ARGS(name->text));
    if (a->writes > 0)
        snprintf(trips, sizeof trips, "%.2f", (double)a->round_trips / (double)a->writes);
    cell_text(t, "SERVER", 0, a->server);
    cell_text(t, "KEYSPACE", 0, a->keyspace);
    cell_text(t, "REACHES", ERROR_IF(len == 0), bytes_of_str(a->slots < 0 ? "" : names));
    cell_with_unit(t, "SLOTS", 0, a->slots, format_human_count);
    cell_with_unit(t, "BALLOTS", 0, a->ballots, format_human_count);
    cell_with_unit(t, "CONFLICTS", 0, a->conflicts, format_per_minute);
    cell_text(t, "TRIPS/WRITE", COLUMN_NUMBER, bytes_of_str(trips));
    cell_with_unit(t, "READ RETRIES", 0, a->read_retries, format_human_count);
    cell_with_unit(t, "WAITING", 0, a->waiting, format_human_count);
}

void acceptor_table_print(const struct resp_value *shards, struct screen *screen)
{
    struct acceptor_summary *all = calloc(shards->n + 1, sizeof *all);
    struct cell_table t = cell_table_new(2);
    uint32_t n = 0;

    check(all != NULL);
    FOR_EACH_ROW (row, shards) {
        if (!row_is(row, "role", "acceptor")) continue;
        uint32_t i = 0;
        while (i < n && !(bytes_equal(all[i].server, row_get_text(row, "name")) &&
                          bytes_equal(all[i].keyspace, row_get_text(row, "keyspace"))))
            i++;
        n += i == n;
        add_to_summary(&all[i], row);
    }
    for (uint32_t i = 0; i < n; i++)
        add_acceptor_row(&t, &all[i]);
    cell_table_finish(&t, "\n", screen);
    free(all);
}
