/* SPDX-License-Identifier: Apache-2.0 */
/* Imports an RDB file, and selects the action for a running server. */
#include "migrate/import.h"

#include <string.h>
#include <unistd.h>

#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/input.h"
#include "migrate/job_reporter.h"
#include "migrate/loader.h"
#include "migrate/source/locator.h"

struct file_import {
    const struct import_options *options;
    struct job_reporter *reporter; /* NULL until the import begins to write. */
};

static bool start_reporting(void *context)
{
    struct file_import *import = context;

    import->reporter = job_reporter_start(import->options);
    return true;
}

static bool import_file(struct import_target *target)
{
    const struct import_options *options = target->options;
    const char *name = strcmp(options->file, "-") == 0 ? "the standard input" : options->file;
    struct file_import import = {.options = options};
    const struct import_request request = {
        .fd = import_open_input(options->file, name, options->spool_dir),
        .name = name,
        .overwrite = options->overwrite,
        .dry_run = options->dry_run,
        .on_validated = start_reporting,
        .context = &import};
    struct import_result result;

    if (request.fd < 0) return false;
    const bool ok = confirm_action(options->yes || options->dry_run || !options->overwrite,
                                   "This replaces existing keys and function libraries with "
                                   "those of the same name in %s.",
                                   name) &&
                    import_load_rdb(target, &request, &result);
    job_reporter_finish(import.reporter, ok);
    if (ok) import_print_result(options, &result);
    close(request.fd);
    return ok;
}

/* Connects first, so that a wrong address is reported
 * before a pipe is consumed. */
int import_file_main(const struct import_options *options)
{
    static struct import_target target;
    static struct mem mem;

    mem = memory_new_allocator(0);
    const bool ok = import_target_open(&target, options, &mem) && import_file(&target);
    import_target_close(&target);
    return ok ? 0 : 1;
}

static int run_server_action(const struct import_options *options)
{
    if (options->action == IMPORT_SWITCH) return import_switch_main(options);
    if (options->action == IMPORT_ROLLBACK) return import_rollback_main(options);
    if (options->action == IMPORT_COMPARE) return import_compare_main(options);
    return import_follow_main(options);
}

int import_server_main(const struct import_options *given)
{
    struct import_options options = *given;

    options.locator = source_locator_new(&options);
    const int exit_code = run_server_action(&options);
    source_locator_free(options.locator);
    return exit_code;
}
