/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the data size, limit and evictions of each keyspace with MAXMEMORY or EVICT. */
#include "cli/status/eviction_status.h"

#include "libclient/output/text_table.h"
#include "libclient/output/units.h"

/* Adds a cell with a size, which is empty if the size is unknown. */
static void add_size_cell(struct text_table *table, int64_t bytes, enum text_style style)
{
    char text[UNIT_TEXT_MAX];

    text_table_addf(table, style, "%s", bytes >= 0 ? format_human_size((uint64_t)bytes, text) : "");
}

static void add_eviction_row(struct text_table *table, const struct resp_value *info)
{
    const int64_t size = row_get_integer(info, "data_size"),
                  limit = row_get_integer(info, "data_limit");
    const struct bytes evict = row_get_text(info, "evict");
    /* Eviction keeps a cache near its limit. Above 105 %, writes wait or fail. */
    const bool is_over = limit > 0 && size - limit > (evict.len > 0 ? limit / 20 : 0);
    char text[UNIT_TEXT_MAX];

    text_table_add(table, row_get_text(info, "name"), STYLE_PLAIN);
    text_table_add(table, evict.len > 0 ? evict : BYTES_OF("none"), STYLE_PLAIN);
    add_size_cell(table, size, is_over ? STYLE_WARNING : STYLE_PLAIN);
    if (limit == 0)
        text_table_add(table, BYTES_OF("none"), STYLE_PLAIN);
    else
        add_size_cell(table, limit, STYLE_PLAIN);
    text_table_addf(table, STYLE_PLAIN, "%s",
                    format_human_count((uint64_t)row_get_integer(info, "evicted_keys"), text));
}

void eviction_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct text_column columns[] = {{"KEYSPACE", COLUMN_TEXT},
                                                 {"EVICT", COLUMN_TEXT},
                                                 {"DATA", COLUMN_NUMBER},
                                                 {"LIMIT", COLUMN_NUMBER},
                                                 {"EVICTED KEYS", COLUMN_NUMBER}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (row_get_integer(snap->keyspace_infos[i].reply, "evicted_keys") >= 0)
            add_eviction_row(&table, snap->keyspace_infos[i].reply);
    if (table.n_cells > 0) {
        fputc('\n', out);
        (void)text_table_print(&table, out, coloured);
    }
    text_table_free(&table);
}
