/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the result of import_load() as a table or as JSON. */
#include <stdio.h>

#include "cli/grid.h"
#include "cli/migrate/loader.h"
#include "data/eval.h"

static const enum item_type types[] = {ITEM_STRING, ITEM_HASH, ITEM_LIST,
                                       ITEM_SET,    ITEM_ZSET, ITEM_STREAM};
enum { TYPES = sizeof types / sizeof *types };

static void print_json(const struct import_options *options, const struct import_result *r)
{
    printf("{\"dry_run\":%s,\"imported\":%llu,\"already_present\":%llu,\"expired\":%llu,"
           "\"libraries\":%llu,\"bytes\":%llu,\"seconds\":%.3f,\"databases\":[",
           options->dry_run ? "true" : "false", (unsigned long long)r->imported,
           (unsigned long long)r->already_present, (unsigned long long)r->expired,
           (unsigned long long)r->libraries, (unsigned long long)r->bytes, r->seconds);
    for (uint32_t i = 0; i < r->n_databases; i++) {
        printf("%s{\"database\":%llu", i > 0 ? "," : "",
               (unsigned long long)r->databases[i].source);
        for (size_t k = 0; k < TYPES; k++)
            printf(",\"%s\":%llu", eval_type_name(types[k]),
                   (unsigned long long)r->databases[i].keys[types[k]]);
        putchar('}');
    }
    puts("]}");
}

static void print_table(const struct import_result *r)
{
    static const struct grid_column columns[1 + TYPES] = {
        {"DATABASE", GRID_NUMBER}, {"STRINGS", GRID_NUMBER}, {"HASHES", GRID_NUMBER},
        {"LISTS", GRID_NUMBER},    {"SETS", GRID_NUMBER},    {"SORTED SETS", GRID_NUMBER},
        {"STREAMS", GRID_NUMBER}};
    struct grid grid = grid_new(columns, 1 + TYPES);

    for (uint32_t i = 0; i < r->n_databases; i++) {
        grid_putf(&grid, TONE_PLAIN, "%llu", (unsigned long long)r->databases[i].source);
        for (size_t k = 0; k < TYPES; k++)
            grid_putf(&grid, TONE_PLAIN, "%llu",
                      (unsigned long long)r->databases[i].keys[types[k]]);
    }
    grid_print(&grid, stdout, false);
    grid_free(&grid);
}

void import_print_result(const struct import_options *options, const struct import_result *result)
{
    if (options->json) {
        print_json(options, result);
        return;
    }
    if (result->n_databases > 0) print_table(result);
    printf("%s: %llu keys", options->dry_run ? "would import" : "imported",
           (unsigned long long)result->imported);
    if (result->libraries > 0)
        printf(" and %llu function %s", (unsigned long long)result->libraries,
               result->libraries == 1 ? "library" : "libraries");
    if (!options->dry_run) printf(" in %.1f s", result->seconds);
    printf("; %llu already present, %llu skipped as expired\n",
           (unsigned long long)result->already_present, (unsigned long long)result->expired);
}
