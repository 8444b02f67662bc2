/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the host's part of CONFIG REWRITE, which saves the settings that CONFIG SET
 * has changed. Values from flags and variables are not saved: they often differ between
 * servers that share one file.
 *
 * A *run* reads the file again, edits it (config_edit.h) and replaces it
 * (replace_file.h). Each run has its own thread, so that a slow disk delays only the
 * clients that wait for the run. One run is active at a time. Requests that arrive
 * meanwhile share the next run. Only the event loop's thread calls these functions. */
#pragma once

#include "host/config/config.h"
#include "host/os/log.h"

struct config_rewrite;

/* Returns the state for a server with this configuration. Both arguments must outlive the
 * result. */
struct config_rewrite *config_rewrite_new(const struct config *c, const struct log *log);
/* Records that CONFIG SET changed a setting. `value` has the syntax of the file, but no
 * quotes. */
void config_rewrite_record_change(struct config_rewrite *r, enum setting_id id, const char *value);
/* Starts or continues one request. *request must be 0 in the first call. Returns NULL
 * while the request is in progress, and then its reply, which starts with "OK" or "ERR"
 * and is valid until the next call. */
const char *config_rewrite_poll(struct config_rewrite *r, uint64_t *request);
/* Waits for a rewrite in progress, and frees the state. */
void config_rewrite_free(struct config_rewrite *r);
