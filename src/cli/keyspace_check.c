/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit keyspace check`. */
#include "cli/keyspace_check.h"

#include <stdio.h>

#include "cli/cli.h"
#include "cli/grid.h"
#include "cli/json.h"

enum { COLUMNS = 5 };

int keyspace_check(struct client *c, const char *name, bool json, bool coloured)
{
    static const struct grid_column columns[COLUMNS] = {{"SHARD", GRID_NUMBER},
                                                        {"SERVER", GRID_TEXT},
                                                        {"FOUND", GRID_TEXT},
                                                        {"RESULT", GRID_TEXT},
                                                        {"PROBLEM", GRID_TEXT}};
    static const char *const keys[COLUMNS] = {"shard", "name", "found", "result", "problem"};
    const char *const args[] = {"KEYSPACE", "CHECK", name};
    const struct value *reply;
    uint32_t problems = 0;

    if (!client_call(c, 3, args, &reply)) return problem("%s", c->error);
    if (reply->kind != VALUE_ARRAY) return print_error_reply(reply);
    struct grid g = grid_new(columns, COLUMNS);
    const struct value *row = reply + 1;
    for (uint32_t i = 0; i < reply->n; i++, row += row->span) {
        const bool has_problem = value_text(value_of(row, "problem")).len > 0;
        problems += has_problem;
        for (size_t k = 0; k < COLUMNS; k++)
            grid_put(&g, value_text(value_of(row, keys[k])), has_problem ? TONE_WARN : TONE_PLAIN);
    }
    if (json) {
        json_rows(stdout, reply);
        putchar('\n');
    } else {
        grid_print(&g, stdout, coloured);
    }
    grid_free(&g);
    if (problems == 0) return 0;
    return problem("%u of %u replicas are not known to be healthy; see sennit status", problems,
                   reply->n);
}
