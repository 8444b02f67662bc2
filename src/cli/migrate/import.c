/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import`: chooses the action, and imports a file. */
#include "cli/migrate/import.h"

#include <string.h>
#include <unistd.h>

#include "cli/migrate/input.h"
#include "cli/migrate/loader.h"
#include "host/os/memory.h"

static bool import_file(struct import_target *target)
{
    const struct import_options *options = target->options;
    const char *name = strcmp(options->file, "-") == 0 ? "the standard input" : options->file;
    const struct import_request request = {
        .fd = input_open(options->file, name, options->spool_dir),
        .name = name,
        .overwrite = options->overwrite,
        .dry_run = options->dry_run};
    struct import_result result;

    if (request.fd < 0) return false;
    const bool good = confirm(options->yes || options->dry_run || !options->overwrite,
                              "This replaces existing keys and function libraries with "
                              "those of the same name in %s.",
                              name) &&
                      import_load(target, &request, &result);
    if (good) import_print_result(options, &result);
    close(request.fd);
    return good;
}

/* Connects first, so that a wrong address is reported before a pipe is consumed. */
static int file_main(const struct import_options *options)
{
    static struct import_target target;
    static struct mem mem;

    mem = memory_new_allocator(0);
    const bool good = import_target_open(&target, options, &mem) && import_file(&target);
    import_target_close(&target);
    return good ? 0 : 1;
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
