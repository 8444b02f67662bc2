/* SPDX-License-Identifier: Apache-2.0 */
/* Drives the server core synchronously for `sennit recover`. See recover.h. */
#include "host/recover.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "host/disk/data_dir.h"
#include "host/disk/wal_file.h"
#include "host/engine/store_dir.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/entropy.h"
#include "host/os/log.h"
#include "host/os/memory.h"
#include "server/server.h"

enum { MEMORY_BYTES = 256 << 20 };

struct world {
    struct kv_rocksdb *engine;
    struct wal_dir wal;
    struct server *server;
    bool ended;
    int code;
};

/* Performs one action of the server core synchronously. Blocking on the disk is harmless,
 * because `sennit recover` serves no clients. */
static void perform(struct world *w, const struct server_action *a)
{
    uint64_t got = 0;

    switch (a->kind) {
    case SERVER_WAL: {
        const int error = wal_dir_perform(&w->wal, &a->wal_op, &got);
        server_wal_done(w->server, a->wal_op.id, error, got);
        return;
    }
    case SERVER_JOB: server_job_done(w->server, a->job, kv_rocksdb_run(w->engine, a->job)); return;
    /* print_action() has already printed log and exit messages, before a call into the
     * server core could invalidate their text. */
    case SERVER_LOG:
    case SERVER_EXIT:
    case SERVER_READY:
    case SERVER_BUSY_NOTICE:
    case SERVER_SEND:
    case SERVER_CLOSE:
    case SERVER_PAUSE:
    case SERVER_RESUME:
    case SERVER_ROLLBACK:
    case SERVER_FETCH:
    /* `sennit recover` opens no connections, so network actions are ignored. */
    case SERVER_CONNECT: return;
    }
}

static void print_action(struct world *w, const struct server_action *a)
{
    if (a->kind != SERVER_LOG && a->kind != SERVER_EXIT) return;
    if (a->kind == SERVER_EXIT) {
        w->ended = true;
        w->code = a->code;
    }
    fprintf(a->kind == SERVER_EXIT && a->code != 0 ? stderr : stdout, "%s%s\n",
            a->kind == SERVER_EXIT && a->code != 0 ? "sennit: " : "", a->text);
}

/* Runs one iteration of the server core and performs its actions. The actions are copied
 * first, because performing an action calls into the core, which invalidates the core's
 * list of actions. */
static void run_iteration(struct world *w)
{
    struct server_actions out;

    server_time(w->server, (struct instant){clock_monotonic_ns()}, clock_wall());
    server_end_iteration(w->server, &out);
    struct server_action *list = malloc((out.n + 1) * sizeof *list);
    exit_unless_allocated(list);
    const uint32_t n = out.n;
    for (uint32_t i = 0; i < n; i++) {
        list[i] = out.at[i];
        print_action(w, &list[i]);
    }
    for (uint32_t i = 0; i < n && !w->ended; i++)
        perform(w, &list[i]);
    free(list);
}

static bool remove_log(const struct data_dir *d)
{
    char path[DATA_DIR_PATH_MAX + 32];

    for (uint32_t i = 0; i < d->n_wal_files; i++) {
        snprintf(path, sizeof path, "%s/wal-%08x", d->wal, d->wal_files[i].file);
        if (unlink(path) != 0 && errno != ENOENT) {
            fprintf(stderr, "sennit: cannot remove %s: %s; run sennit recover again\n", path,
                    strerror(errno));
            return false;
        }
    }
    const int fd = open(d->wal, O_RDONLY | O_CLOEXEC | O_DIRECTORY);
    const bool synced = fd >= 0 && fsync(fd) == 0;
    if (fd >= 0) close(fd);
    if (!synced) fprintf(stderr, "sennit: cannot sync %s; run sennit recover again\n", d->wal);
    return synced;
}

static int run_core(struct world *w, const struct data_dir *d, bool yes, const char *version)
{
    struct mem mem = memory_new(0);
    const struct server_config config = {
        .recover = yes ? RECOVER_APPLY : RECOVER_INSPECT,
        .version = version,
        .seed = entropy_u64(),
        .boot_id = entropy_boot(),
        .limits = server_limits_default(),
        .kv = kv_rocksdb_kv(w->engine),
        .wal_files = d->wal_files,
        .n_wal_files = d->n_wal_files,
        .mem = &mem,
    };

    w->server = server_new(&config, (struct instant){clock_monotonic_ns()}, clock_wall());
    while (!w->ended)
        run_iteration(w);
    server_free(w->server);
    return w->code;
}

int recover_run(const char *data, bool yes, const char *version)
{
    struct data_dir_error why;
    struct data_dir dir;
    struct world w = {.code = 1};

    if (!data_dir_open_existing(&dir, data, &why)) {
        fprintf(stderr, "sennit: %s\n", why.text);
        return why.exit_code;
    }
    const struct log log = {.fd = STDERR_FILENO, .level = LOG_INFO};
    w.engine = store_dir_open(
        &(struct store_dir_config){.dir = &dir, .log = &log, .memory_bytes = MEMORY_BYTES}, &why);
    if (w.engine == NULL) {
        fprintf(stderr, "sennit: %s\n", why.text);
    } else {
        wal_dir_init(&w.wal, dir.wal);
        w.code = run_core(&w, &dir, yes, version);
        wal_dir_free(&w.wal);
        kv_rocksdb_close(w.engine);
        if (w.code == 0 && yes && !remove_log(&dir)) w.code = 1;
    }
    data_dir_close(&dir);
    return w.code;
}
