/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the result of import_load_rdb() as a table or as JSON. */
#include <stdio.h>

#include "data/type.h"
#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "migrate/loader.h"

static const enum item_type types[] = {ITEM_STRING, ITEM_HASH, ITEM_LIST,
                                       ITEM_SET,    ITEM_ZSET, ITEM_STREAM};
enum { N_TYPES = sizeof types / sizeof *types };
static_assert(N_TYPES == ITEM_TYPE_END - 3, "list all but none, tombstone and chunked string");

static void print_result_json(const struct import_options *options, const struct import_result *r)
{
    struct buf doc = json_begin();

    json_open(&doc, NULL, '{');
    json_add_bool(&doc, "dry_run", options->dry_run);
    json_add_uint(&doc, "imported", r->imported);
    json_add_uint(&doc, "already_present", r->already_present);
    json_add_uint(&doc, "expired", r->expired);
    json_add_uint(&doc, "libraries", r->libraries);
    json_add_uint(&doc, "bytes", r->file_bytes);
    json_add_fixed(&doc, "seconds", 3, r->seconds);
    json_open(&doc, "databases", '[');
    for (uint32_t i = 0; i < r->n_databases; i++) {
        json_open(&doc, NULL, '{');
        json_add_uint(&doc, "database", r->databases[i].source_database);
        for (size_t k = 0; k < N_TYPES; k++)
            json_add_uint(&doc, data_type_of(types[k])->name, r->databases[i].keys[types[k]]);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_close(&doc, '}');
    json_print_line(stdout, &doc);
}

static void print_database_table(const struct import_result *r)
{
    static const struct text_column columns[1 + N_TYPES] = {
        {"DATABASE", COLUMN_NUMBER}, {"STRINGS", COLUMN_NUMBER}, {"HASHES", COLUMN_NUMBER},
        {"LISTS", COLUMN_NUMBER},    {"SETS", COLUMN_NUMBER},    {"SORTED SETS", COLUMN_NUMBER},
        {"STREAMS", COLUMN_NUMBER}};
    struct text_table grid = text_table_new(columns, 1 + N_TYPES);

    for (uint32_t i = 0; i < r->n_databases; i++) {
        text_table_addf(&grid, STYLE_PLAIN, "%llu",
                        (unsigned long long)r->databases[i].source_database);
        for (size_t k = 0; k < N_TYPES; k++)
            text_table_addf(&grid, STYLE_PLAIN, "%llu",
                            (unsigned long long)r->databases[i].keys[types[k]]);
    }
    text_table_print(&grid, stdout, false);
    text_table_free(&grid);
}

void import_print_result(const struct import_options *options, const struct import_result *result)
{
    if (options->json) {
        print_result_json(options, result);
        return;
    }
    if (result->n_databases > 0) print_database_table(result);
    printf("%s: %llu keys", options->dry_run ? "would import" : "imported",
           (unsigned long long)result->imported);
    if (result->libraries > 0)
        printf(" and %llu function %s", (unsigned long long)result->libraries,
               result->libraries == 1 ? "library" : "libraries");
    if (!options->dry_run) printf(" in %.1f s", result->seconds);
    printf("; %llu already present, %llu skipped as expired\n",
           (unsigned long long)result->already_present, (unsigned long long)result->expired);
}
