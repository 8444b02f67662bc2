/* SPDX-License-Identifier: Apache-2.0 */
/* Imports an RDB file, and waits for the servers. */
#include "migrate/import.h"

#include <string.h>
#include <unistd.h>

#include "base/utf8.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/file/input.h"
#include "migrate/file/loader.h"
#include "migrate/job_reporter.h"

enum { START_WAIT_MS = 30000, START_PAUSE_MS = 100 };

/* Returns whether the server refuses a connection for a temporary reason, and sets c->error. */
static bool is_unavailable(const struct cli_target *target, struct resp_client *c, bool *is_loading)
{
    const struct resp_value *reply;
    bool is_temporary = false;

    *is_loading = false;
    if (!resp_client_open(c, &target->server, CALL_TIMEOUT_MS, target->credentials)) {
        is_temporary = is_transient_connect_error(c->error);
    } else if (resp_client_call(c, COMMAND_WORDS("PING"), &reply)) {
        /* A source that --switch has frozen may reply MASTERDOWN for good. */
        is_temporary = is_transient_error(reply) && !has_error_code(reply, "MASTERDOWN");
        *is_loading = has_error_code(reply, "LOADING");
        struct bytes text = value_text(reply);
        c->error[utf8_escape(&text, c->error, sizeof c->error - 1)] = 0;
    }
    resp_client_close(c);
    return is_temporary;
}

/* Redis loads its data for as long as that takes, so `waits_for_loading` lifts the time limit. */
static void wait_for_server(const struct cli_target *target, bool waits_for_loading)
{
    struct retry retry = retry_begin(START_WAIT_MS, START_PAUSE_MS);
    char address[CONFIG_ENDPOINT_TEXT_MAX];
    struct resp_client c;
    bool is_loading;

    if (target->alternatives != NULL && target->alternatives->n > 1) return;
    endpoint_format(&target->server, address);
    for (bool is_first = true; is_unavailable(target, &c, &is_loading); is_first = false) {
        if (is_first) print_note("waiting for %s: %s", address, c.error);
        if (is_loading && waits_for_loading) retry = retry_begin(START_WAIT_MS, START_PAUSE_MS);
        if (!retry_wait(&retry)) return;
    }
}

void import_wait_for_servers(const struct import_options *options)
{
    if (options->source_addresses.n == 1) wait_for_server(&options->source, true);
    wait_for_server(&options->target, false);
}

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
