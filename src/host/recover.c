/* SPDX-License-Identifier: Apache-2.0 */
/* Drives the server core synchronously for `sennit recover`. See recover.h. */
#include "host/recover.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file_error.h"
#include "host/disk/data_dir.h"
#include "host/disk/rollback.h"
#include "host/disk/wal_file.h"
#include "host/engine/store_dir.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/entropy.h"
#include "host/os/file_io.h"
#include "host/os/log.h"
#include "host/os/memory.h"
#include "server/server.h"

enum { MEMORY_BYTES = 256 << 20 };

struct recover_host {
    struct kv_rocksdb *engine;
    struct wal_dir wal;
    const char *rollback_dir;
    struct server *server;
    bool has_exited;
    int exit_code;
};

static void write_rollback_file(struct recover_host *host, const struct server_action *a)
{
    struct rollback_job *r = rollback_job_new(host->rollback_dir, a->group, a->text, a->bytes);
    const int error = r->job.run(&r->job, NULL);

    if (error != 0) {
        fprintf(stderr, "sennit: cannot write %s/%s: %s; %s, then run sennit recover again\n",
                host->rollback_dir, a->text, file_error_text(error), file_error_remedy(error));
        host->has_exited = true;
    }
    free(r);
}

/* Performs one action of the server core synchronously. Blocking on the disk is harmless,
 * because `sennit recover` serves no clients. It opens no connections, so network actions are
 * ignored. print_action_message() has already printed log and exit messages, before a call into the
 * server core could invalidate their text. */
static void perform_recover_action(struct recover_host *host, const struct server_action *a)
{
    if (a->kind == SERVER_WAL) {
        uint64_t n_read = 0;
        const int error = wal_dir_perform_op(&host->wal, &a->wal_op, &n_read);
        server_on_wal_done(host->server, a->wal_op.id, error, n_read);
    } else if (a->kind == SERVER_JOB) {
        server_on_job_done(host->server, a->job, kv_rocksdb_run_job(host->engine, a->job));
    } else if (a->kind == SERVER_ROLLBACK) {
        write_rollback_file(host, a);
    }
}

static void print_action_message(struct recover_host *host, const struct server_action *a)
{
    if (a->kind != SERVER_LOG && a->kind != SERVER_EXIT) return;
    if (a->kind == SERVER_EXIT) {
        host->has_exited = true;
        host->exit_code = a->code;
    }
    fprintf(a->kind == SERVER_EXIT && a->code != 0 ? stderr : stdout, "%s%s\n",
            a->kind == SERVER_EXIT && a->code != 0 ? "sennit: " : "", a->text);
}

/* Runs one iteration of the server core and performs its actions. The actions are copied
 * first, because performing an action calls into the core, which invalidates the core's
 * list of actions. */
static void run_iteration(struct recover_host *host)
{
    struct server_actions out;

    server_set_time(host->server, (struct instant){clock_monotonic_ns()}, clock_wall());
    server_end_iteration(host->server, &out);
    struct server_action *list = malloc_or_exit((out.n + 1) * sizeof *list);
    const uint32_t n = out.n;
    for (uint32_t i = 0; i < n; i++) {
        list[i] = out.at[i];
        print_action_message(host, &list[i]);
    }
    for (uint32_t i = 0; i < n && !host->has_exited; i++)
        perform_recover_action(host, &list[i]);
    free(list);
}

static bool remove_wal_files(struct data_dir *d)
{
    char path[DATA_DIR_PATH_MAX + 32];
    struct data_dir_error why;

    /* Opening a corrupt log has added a file. */
    if (!data_dir_list_wal_files(d, &why)) {
        fprintf(stderr, "sennit: %s; run sennit recover again\n", why.text);
        return false;
    }
    for (uint32_t i = 0; i < d->n_wal_files; i++) {
        snprintf(path, sizeof path, "%s/%s", d->wal, wal_file_name(d->wal_files[i].file).text);
        if (unlink(path) != 0 && errno != ENOENT) {
            fprintf(stderr, "sennit: cannot remove %s: %s; run sennit recover again\n", path,
                    strerror(errno));
            return false;
        }
    }
    const bool synced = fsync_directory(d->wal) == 0;
    if (!synced) fprintf(stderr, "sennit: cannot sync %s; run sennit recover again\n", d->wal);
    return synced;
}

static int run_core_until_exit(struct recover_host *host, const struct data_dir *d,
                               bool should_apply)
{
    struct mem mem = memory_new_allocator(0);
    const struct server_config config = {
        .recover = should_apply ? RECOVER_APPLY : RECOVER_INSPECT,
        .version = SENNIT_VERSION,
        .seed = entropy_u64(),
        .boot_id = entropy_boot_id(),
        .limits = server_limits_default(),
        .kv = kv_rocksdb_as_kv(host->engine),
        .wal_files = d->wal_files,
        .n_wal_files = d->n_wal_files,
        .mem = &mem,
    };

    host->server = server_new(&config, (struct instant){clock_monotonic_ns()}, clock_wall());
    while (!host->has_exited)
        run_iteration(host);
    server_free(host->server);
    return host->exit_code;
}

int recover_run(const char *data_path, bool should_apply)
{
    struct data_dir_error why;
    struct data_dir dir;
    struct recover_host host = {.exit_code = 1};

    if (!data_dir_open_existing(&dir, data_path, &why)) {
        fprintf(stderr, "sennit: %s\n", why.text);
        return why.exit_code;
    }
    const struct log log = {.fd = STDERR_FILENO, .level = LOG_INFO};
    host.engine = store_dir_open(
        &(struct store_dir_config){.dir = &dir, .log = &log, .memory_bytes = MEMORY_BYTES}, &why);
    if (host.engine == NULL) {
        fprintf(stderr, "sennit: %s\n", why.text);
    } else {
        host.rollback_dir = dir.rollback;
        wal_dir_init(&host.wal, dir.wal);
        host.exit_code = run_core_until_exit(&host, &dir, should_apply);
        wal_dir_free(&host.wal);
        kv_rocksdb_close(host.engine);
        if (host.exit_code == 0 && should_apply && !remove_wal_files(&dir)) host.exit_code = 1;
    }
    data_dir_close(&dir);
    return host.exit_code;
}
