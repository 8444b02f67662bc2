/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the result of import_load_rdb() as a table or as JSON. */
#include <stdio.h>

#include "data/type.h"
#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "migrate/apply/rounded_keys.h"
#include "migrate/compare/compare.h"
#include "migrate/file/loader.h"

static void print_result_json(const struct import_options *options, const struct import_result *r)
{
    struct buf doc = json_begin_object();

    json_add_bool(&doc, "dry_run", options->dry_run);
    json_add_uint(&doc, "imported", r->imported);
    json_add_uint(&doc, "already_present", r->already_present);
    json_add_uint(&doc, "expired", r->expired);
    json_add_uint(&doc, "skipped_module_keys", r->skipped_module_keys);
    json_add_uint(&doc, "skipped_stray_keys", r->skipped_stray_keys);
    json_add_uint(&doc, "rounded_json_keys", r->rounded_json_keys);
    json_add_uint(&doc, "libraries", r->libraries);
    json_add_uint(&doc, "bytes", r->file_bytes);
    json_add_fixed(&doc, "seconds", 3, r->seconds);
    if (r->is_scanned) json_add_str(&doc, "method", "scan");
    if (r->comparison != NULL) compare_add_json(&doc, r->comparison);
    json_open(&doc, "databases", '[');
    for (uint32_t i = 0; i < r->n_databases; i++) {
        json_open(&doc, NULL, '{');
        json_add_uint(&doc, "database", r->databases[i].source_database);
        for (size_t k = 0; k < USER_TYPES; k++)
            json_add_uint(&doc, data_type_of(user_types[k])->name,
                          r->databases[i].keys[user_types[k]]);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_print_object(&doc);
}

static void print_database_table(const struct import_result *r)
{
    struct text_column columns[1 + USER_TYPES] = {{"DATABASE", COLUMN_NUMBER}};

    for (size_t k = 0; k < USER_TYPES; k++)
        columns[1 + k] = (struct text_column){data_type_of(user_types[k])->heading, COLUMN_NUMBER};
    struct text_table grid = text_table_new(columns, 1 + USER_TYPES);

    for (uint32_t i = 0; i < r->n_databases; i++) {
        text_table_addf(&grid, STYLE_PLAIN, "%llu",
                        (unsigned long long)r->databases[i].source_database);
        for (size_t k = 0; k < USER_TYPES; k++)
            text_table_addf(&grid, STYLE_PLAIN, "%llu",
                            (unsigned long long)r->databases[i].keys[user_types[k]]);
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
    if (result->skipped_module_keys > 0)
        printf("keys of modules that were skipped: %llu\n",
               (unsigned long long)result->skipped_module_keys);
    if (result->skipped_stray_keys > 0)
        printf("keys that were skipped because the source does not own their hash slots: %llu\n",
               (unsigned long long)result->skipped_stray_keys);
    if (result->rounded_json_keys > 0 && result->comparison == NULL)
        printf(ROUNDED_KEYS_HEADING ": %llu\n", (unsigned long long)result->rounded_json_keys);
    if (result->comparison != NULL) compare_print_counts(result->comparison);
}
