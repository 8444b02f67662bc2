/* SPDX-License-Identifier: Apache-2.0 */
/* Reads files again while the server runs: certificates, passwords and cluster secrets.
 * Each group of files (enum reload_kind) has a *reloader*.
 *
 * A *run* loads files on its own thread, so that a slow disk does not delay the event
 * loop. The event loop then installs the results. One run is active at a time. If a file
 * is invalid, the previous content of its whole group stays in use.
 *
 *   SIGHUP, timers  reload_request(). The groups succeed or fail separately. CONFIG RELOAD does the
 *                   same as SIGHUP, and waits for the result.
 *   CONFIG SET      reload_poll_config_set(). The run uses a copy of the configuration with the new
 *                   values. The copy and the files take effect together, or not at all.
 *
 * Only the event loop's thread calls these functions. */
#pragma once

#include "base/buf.h"
#include "host/config/config.h"
#include "host/os/log.h"

struct reloader {
    const char *description; /* Names the files in log lines, such as "the password files". */
    /* Reads and checks the files, on another thread. Returns NULL after a failure. No
     * install() runs meanwhile. */
    void *(*load)(void *ctx, const struct config *c, struct config_error *why);
    /* Starts using a result of load(), and takes ownership of it. May call the server core. Returns
     * whether anything has changed. */
    bool (*install)(void *ctx, void *loaded);
    /* Frees a result of load() that is not installed. */
    void (*discard)(void *loaded);
    void *ctx;
};

struct reload;

/* Returns the reload state for a server that has started with the configuration `c`. The reload
 * thread calls wake(ctx) when reload_is_done() has become true. */
struct reload *reload_new(const struct config *c, const struct log *log, void (*wake)(void *ctx),
                          void *ctx);
/* Sets the reloader of a group. CONFIG SET fails for a group that has none. */
void reload_register(struct reload *r, enum reload_kind kind, const struct reloader *reloader);
/* Returns the configuration with the current values of the settings that reload files. */
const struct config *reload_current_config(const struct reload *r);

/* Schedules reloading one group. */
void reload_request(struct reload *r, enum reload_kind kind);
/* Schedules reloading every group. */
void reload_request_all(struct reload *r);
/* Implements server_config.config_reload. The reply is valid until the next call. */
const char *reload_poll_config_set(struct reload *r, const struct bytes *pairs, uint32_t n,
                                   uint64_t *request);

/* Returns whether a reload has ended and awaits reload_finish(). */
bool reload_is_done(const struct reload *r);
/* Returns whether a reload has started and reload_finish() has not ended it yet. */
bool reload_is_running(const struct reload *r);
/* Appends a clause that ends in "; " for each group whose configured files are invalid. */
void reload_append_errors(const struct reload *r, struct buf *out);
/* Installs the reloaded files. The server core must be ready for events. */
void reload_finish(struct reload *r);

/* Writes the value GROUP_reloads, GROUP_reload_failures, GROUP_reload_failed or
 * GROUP_reload_error, where GROUP is tls, password or cluster_secret. Returns false if
 * there is no such value. */
bool reload_get_info_field(const struct reload *r, const char *name, char *out, size_t out_bytes);
/* Waits for a reload in progress, and frees the state. */
void reload_free(struct reload *r);
