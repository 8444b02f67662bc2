/* SPDX-License-Identifier: Apache-2.0 */
/* The locator finds the server that an import must read now. That server is one of these:
 *
 *   - the server of --from;
 *   - with --from-sentinel, the master that the Sentinels report;
 *   - with --all-masters, the master that serves this import's hash slots.
 *
 * A master that hangs or is partitioned does not close its connections. So while an import
 * follows, a thread of the locator repeats the search every second. In a Redis Cluster, that
 * thread also detects moved hash slots.
 *
 * All functions are thread-safe. Errors are reported as in source.h. */
#pragma once

#include "migrate/options.h"
#include "migrate/source/source.h"

/* Returns a locator for options->locator. `options` must outlive the locator. */
struct source_locator *source_locator_new(const struct import_options *options);
/* Stops the locator's thread and frees the locator. */
void source_locator_free(struct source_locator *l);
/* Limits the import to the hash slots of one master of a Redis Cluster. Later connections fail
 * permanently if those slots have moved. `nodes` has further addresses to ask, or is NULL. */
void source_locator_set_slots(struct source_locator *l, const struct source_master *master,
                              const struct address_list *nodes);

/* Finds the current server, connects and logs in. Call this function for every new connection, and
 * call source_close() even after a failure. */
MUST_USE bool source_connect(struct import_source *s, const struct import_options *options);
/* Closes *s and returns false if another server has replaced the server of *s, or if hash slots
 * have moved. Does not block. Call this function often while following. */
MUST_USE bool source_check_current(struct import_source *s, const struct import_options *options);
