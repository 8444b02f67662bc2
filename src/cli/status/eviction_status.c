/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the data size, limit and evictions of each keyspace with MAXMEMORY or EVICT. */
#include "cli/status/eviction_status.h"

#include "cli/grid.h"
#include "cli/units.h"

/* Adds a cell with a size, which is empty if the size is unknown. */
static void put_size(struct grid *g, int64_t bytes, enum grid_tone tone)
{
    char text[UNIT_TEXT_MAX];

    grid_putf(g, tone, "%s", bytes >= 0 ? size_text((uint64_t)bytes, text) : "");
}

static void put_keyspace(struct grid *g, const struct value *info)
{
    const int64_t size = row_number(info, "data_size"), limit = row_number(info, "data_limit");
    const struct bytes evict = row_text(info, "evict");
    /* Eviction keeps a cache near its limit. Above 105 %, writes wait or fail. */
    const bool is_over = limit > 0 && size - limit > (evict.len > 0 ? limit / 20 : 0);
    char text[UNIT_TEXT_MAX];

    grid_put(g, row_text(info, "name"), TONE_PLAIN);
    grid_put(g, evict.len > 0 ? evict : BYTES_OF("none"), TONE_PLAIN);
    put_size(g, size, is_over ? TONE_WARN : TONE_PLAIN);
    if (limit == 0)
        grid_put(g, BYTES_OF("none"), TONE_PLAIN);
    else
        put_size(g, limit, TONE_PLAIN);
    grid_putf(g, TONE_PLAIN, "%s", count_text((uint64_t)row_number(info, "evicted_keys"), text));
}

void eviction_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct grid_column columns[] = {{"KEYSPACE", GRID_TEXT},
                                                 {"EVICT", GRID_TEXT},
                                                 {"DATA", GRID_NUMBER},
                                                 {"LIMIT", GRID_NUMBER},
                                                 {"EVICTED KEYS", GRID_NUMBER}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (row_number(snap->infos[i].reply, "evicted_keys") >= 0)
            put_keyspace(&g, snap->infos[i].reply);
    if (g.n_cells > 0) {
        fputc('\n', out);
        (void)grid_print(&g, out, coloured);
    }
    grid_free(&g);
}
