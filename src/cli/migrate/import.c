/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import`: chooses the action, and imports a file. */
#include "cli/migrate/import.h"

#include "cli/migrate/loader.h"

#define UNTIL_DEFINED(name)                                                              \
    __attribute__((weak)) int name(const struct import_options *options)                 \
    {                                                                                    \
        (void)options;                                                                   \
        return problem("this build does not have " #name "()");                          \
    }
UNTIL_DEFINED(follow_main)
UNTIL_DEFINED(switch_main)
UNTIL_DEFINED(rollback_main)
UNTIL_DEFINED(compare_main)

static int file_main(const struct import_options *options)
{
    return problem("%s: this build cannot read RDB files", options->file);
}

int command_import(int n, const char *const *args)
{
    static struct import_options options;

    if (wants_help(n, args)) {
        import_print_help();
        return 0;
    }
    const int wrong = import_options_read(n, args, &options);
    if (wrong != 0) return wrong;
    if (options.action == IMPORT_FILE) return file_main(&options);
    if (options.action == IMPORT_SWITCH) return switch_main(&options);
    if (options.action == IMPORT_ROLLBACK) return rollback_main(&options);
    if (options.action == IMPORT_COMPARE) return compare_main(&options);
    return follow_main(&options);
}
