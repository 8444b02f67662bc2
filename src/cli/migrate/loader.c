/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the steps of loader.h. */
#include "cli/migrate/loader.h"

#include <stdio.h>

bool import_load(struct import_target *t, const struct import_request *request,
                 struct import_result *out)
{
    (void)t;
    *out = (struct import_result){0};
    problem("%s: this build cannot read RDB files", request->name);
    return false;
}

void import_print_result(const struct import_options *options,
                         const struct import_result *result)
{
    (void)options;
    printf("imported: %llu keys\n", (unsigned long long)result->imported);
}
