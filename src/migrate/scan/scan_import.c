/* SPDX-License-Identifier: Apache-2.0 */
/* Starts an import without PSYNC, and implements the import without --follow. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/scan/scan.h"
#include "migrate/scan/scan_state.h"
#include "migrate/source/locator.h"

static bool is_imported_key(void *context, unsigned database, struct bytes key)
{
    const struct scan_import *s = context;

    return digest_table_find(&s->table, digest_table_id(database, "", key)) != NULL;
}

/* Keys that sennit had before the import do not count as differences. */
static bool import_once(struct scan_import *s)
{
    struct compare_request comparison = {.is_imported = is_imported_key, .context = s};
    struct server_identity server;
    struct import_result result;

    print_note("weaker than with PSYNC: the keys are read one after another, so the copy is not a "
               "point-in-time snapshot; a final comparison checks the copy");
    if (!scan_load_snapshot(s, NULL, &server, &result)) return false;
    comparison.server = &s->target.link.servers[s->target.link.current];
    const bool is_compared = !s->options->dry_run && compare_run(s->options, &comparison);
    if (is_compared) result.comparison = &comparison.counts;
    import_print_result(s->options, &result);
    fflush(stdout);
    if (s->options->dry_run || (is_compared && compare_is_equal(&comparison.counts))) return true;
    return print_failure(is_compared
                             ? "the copy differs from the source; stop the source's writers and "
                               "import again into empty keyspaces, or use --follow --overwrite"
                             : "the keys were imported, but not compared; run --compare");
}

static bool open_source(struct scan_import *s)
{
    struct fetcher *f = &s->fetcher;

    if (!fetch_connect(f) ||
        !source_find_own_master(&f->source, &f->info, &s->master, &s->slot_layout))
        return source_print_error(&f->source);
    if (!f->info.is_cluster) return true;
    source_locator_set_slots(s->options->locator, &s->master, NULL);
    f->slots = s->master.slots;
    return true;
}

int scan_import_main(const struct import_options *options)
{
    struct scan_import *s = calloc_or_exit(1, sizeof *s);

    s->options = options;
    s->mem = memory_new_allocator(0);
    s->table.directory = options->spool_dir;
    s->pass = 1;
    s->libraries = buf_new(&s->mem);
    fetch_init(&s->fetcher, options, &s->mem);
    /* A limit on the file size then causes an error instead of ending the process. */
    signal(SIGXFSZ, SIG_IGN);
    const bool ok = import_target_open(&s->target, options, &s->mem) && open_source(s) &&
                    (options->action == IMPORT_FOLLOW ? scan_follow(s) : import_once(s));

    job_reporter_finish(s->reporter, ok);
    apply_close(s->applier);
    import_target_close(&s->target);
    fetch_free(&s->fetcher);
    digest_table_clear(&s->table);
    buf_free(&s->libraries);
    free(s);
    return ok ? 0 : 1;
}
