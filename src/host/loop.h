/* SPDX-License-Identifier: Apache-2.0 */
/* loop - drives one server core: sockets, timers, signals, threads.
 *
 *     epoll ──► bytes of connections ──┐
 *       ├─────► threads that are done ─┼──► server ──► end of the turn ──► its actions
 *       └─────► libuv: all else ───────┘
 *
 * In a turn the server is handed all that has come; then the turn is ended, and its actions are
 * performed.  Their results (server_sent) belong to the next turn.  If there is more to do, the
 * process does not sleep before it: it takes what has arrived meanwhile, and comes back at once.
 * Only what comes seldom goes through libuv: there it would cost two system calls in place of one.
 *
 * Owner    everything of uv here lives on the thread that calls loop_run()
 * Limits   clients as the core says, but never the descriptors that the log, the store and peers
 *          need; SEND_COPY_MAX bytes a connection that the kernel did not take and that were copied
 */
#pragma once

#include "host/config/config.h"
#include "host/disk/data_dir.h"
#include "host/disk/job_thread.h"
#include "host/os/log.h"
#include "server/server.h"

enum {
    FDS_RESERVED = 512,  /* for peers, the log, the store, the threads */
    FDS_OPERATORS = 128, /* of them: for who comes past --maxclients */
    SEND_COPY_MAX = 256 << 10,
    DIAL_TIMEOUT_MS = 2000,
    LINGER_TIMEOUT_MS = 1000, /* for what was sent before a close */
    SLOW_DISK_MS = 1000,      /* an operation this slow is told to the operator */
    LOOP_ERROR_MAX = 1024,
};

struct loop_config {
    const struct endpoint *client, *peer; /* listened on */
    uint32_t clients_max;
    const struct log *log;
    const char *wal_dir;
    struct job_engine engine;
    const char *rollback_dir;
};

struct loop;

/* Binds both ports and starts the threads.  NULL: `why` says what to do. */
struct loop *loop_new(const struct loop_config *config, char why[LOOP_ERROR_MAX]);
struct instant loop_now(const struct loop *loop);       /* since loop_new() */
int loop_run(struct loop *loop, struct server *server); /* the code of SERVER_EXIT */
uint32_t loop_rollback_files(const struct loop *loop);  /* in rollback_dir, by now */
void loop_free(struct loop *loop); /* waits for the threads to finish what they have */
