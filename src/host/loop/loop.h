/* SPDX-License-Identifier: Apache-2.0 */
/* The event loop drives one server core with sockets, timers, signals and threads.
 *
 *      epoll ──► data from connections ──┐
 *        ├─────► data from I/O threads ──┤
 *        ├─────► results from threads ───┼──► core ──► end of iteration ──► actions
 *        └─────► libuv: everything else ─┘
 *
 * Each iteration passes all pending events to the core, calls server_end_iteration() and
 * performs the returned actions. The results of the actions, such as server_on_sent(), are
 * events of the next iteration. If work is left, the loop polls for new events without
 * sleeping. Only rare events go through libuv, because they cost two system calls there
 * instead of one.
 *
 * All libuv objects belong to the thread that calls loop_run().
 *
 * The core limits the number of clients. The loop also keeps FDS_RESERVED (net/net.h) descriptors
 * free for peers, the WAL and the store. If a socket does not accept all output, the loop
 * copies at most SEND_COPY_MAX bytes of the rest, and the core keeps the remainder.
 *
 * The core sees only plain text. The loop runs TLS handshakes between iterations
 * (net/tls_handshakes.c), and encrypts and decrypts the data (net/tls_conn.c).
 *
 * With --io-threads, other threads do this socket and TLS work for the connections of the
 * client port (loop/io_proxy.h). */
#pragma once

#include "host/config/config.h"
#include "host/config/reload.h"
#include "host/disk/data_dir.h"
#include "host/disk/members_file.h"
#include "host/engine/kv_rocksdb.h"
#include "host/os/audit_file.h"
#include "host/os/log.h"
#include "server/server.h"

enum {
    /* A WAL operation that takes this long is logged as a warning. */
    SLOW_DISK_MS = 1000,
    LOOP_ERROR_MAX = 1024,
};

struct loop_config {
    const struct config *settings; /* Supplies the addresses to listen on. */
    const struct data_dir *dir;
    uint32_t clients_max;
    const struct log *log;
    struct kv_rocksdb *engine;
    struct audit_file *audit;     /* Reopened on SIGHUP. NULL without an audit log. */
    struct tls_credentials *tls;  /* NULL if TLS is off. */
    struct members_file *members; /* NULL without --members-file. */
};

struct loop;

/* Returns the number of descriptors that ordinary clients may not use. */
uint32_t loop_fds_reserved(const struct config *config);
/* Lets libuv create its process-wide pipe. libuv aborts the process if that fails, so call this
 * function before other threads can take the last descriptors. Does nothing if fewer than three
 * descriptors are free, because the store then fails to open. */
void loop_prepare_process(void);
/* Creates a loop, binds the ports and starts the threads. On failure, returns NULL and
 * writes an error message to `why`. */
struct loop *loop_new(const struct loop_config *config, char why[LOOP_ERROR_MAX]);
/* Returns the monotonic time since loop_new(). */
struct instant loop_now(const struct loop *loop);
/* Runs the event loop until the server core issues a SERVER_EXIT action, and returns that
 * action's exit code. */
int loop_run(struct loop *loop, struct server *server);
/* Keeps SIGHUP pending until loop_run(), so that log rotation does not kill a server that is
 * starting. Call this function before any thread starts. */
void loop_defer_sighup(void);
/* Starts to reopen the audit log and to reload every file, as SIGHUP does. */
void loop_reload_all(const struct loop *loop);
/* Writes the value of an INFO field about TLS connections. Returns false if the field is
 * unknown, or if the server has no certificate. */
bool loop_get_tls_info_field(const struct loop *loop, const char *name, char *out,
                             size_t out_bytes);
/* Writes the value "io_thread_N", which is a line of INFO, or "io_thread_cpu_N", which is
 * in seconds. Thread 0 is the event loop. Returns false if there is no such value. */
bool loop_get_thread_info_field(const struct loop *loop, const char *name, char *out,
                                size_t out_bytes);
/* Waits for the threads to finish their queued work, and frees the loop. */
void loop_free(struct loop *loop);
