/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit keyspace check`. */
#include "cli/commands/keyspace_command.h"

#include <stdio.h>

#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"

enum { COLUMNS = 5 };

int run_keyspace_check(struct resp_client *c, const struct keyspace_options *o)
{
    static const struct text_column columns[COLUMNS] = {{"SHARD", COLUMN_NUMBER},
                                                        {"SERVER", COLUMN_TEXT},
                                                        {"FOUND", COLUMN_TEXT},
                                                        {"RESULT", COLUMN_TEXT},
                                                        {"PROBLEM", COLUMN_TEXT}};
    static const char *const keys[COLUMNS] = {"shard", "name", "found", "result", "problem"};
    uint32_t problems = 0;

    const struct resp_value *reply = cli_query_array(
        c, COMMAND_WORDS("KEYSPACE", "CHECK", o->args.items[1]));
    if (reply == NULL) return 1;
    struct text_table table = text_table_new(columns, COLUMNS);
    FOR_ELEMENTS (row, reply) {
        const bool has_problem = row_get_text(row, "problem").len > 0;
        problems += has_problem;
        for (size_t k = 0; k < COLUMNS; k++)
            text_table_add(&table, row_get_text(row, keys[k]),
                           has_problem ? STYLE_WARNING : STYLE_PLAIN);
    }
    if (o->json)
        json_print_rows(stdout, reply);
    else
        text_table_print(&table, stdout, o->coloured);
    text_table_free(&table);
    if (problems == 0) return 0;
    return print_problem("%u of %u replicas are not known to be healthy; see sennit status",
                         problems, reply->n);
}
