/* SPDX-License-Identifier: Apache-2.0 */
/* The comparison of compare.c, for the commands that include a comparison. */
#pragma once

#include "base/buf.h"
#include "libclient/switchover.h"
#include "migrate/options.h"

struct applier;
struct change_tracker;
struct comparison;
struct key_set;

struct compare_counts {
    uint64_t keys, different;
    uint64_t changing;    /* Keys that changed too often to be compared. */
    uint64_t module_keys; /* Keys that were left out because of --skip-module-keys. */
    uint64_t rounded;     /* Keys that differ only in rounded JSON numbers (rounded_keys.h). */
};

struct compare_request {
    /* Returns whether a key of sennit comes from the source. Other keys that the source lacks are
     * no differences. If NULL, all keys come from the source. */
    bool (*is_imported)(void *context, unsigned database, struct bytes key);
    /* Is called before each read, unless NULL. Returns false to end the comparison as a failure. */
    bool (*on_batch)(void *context);
    void *context;
    /* A running server of sennit, in case the server of --server has failed. May be NULL. */
    const struct endpoint *server;
    /* For a switch, and otherwise NULL. A key that the tracker reports is no difference, and a key
     * without a verdict is added to the tracker. `applier` reads the import's position. */
    struct change_tracker *tracker;
    struct applier *applier;
    struct pass_limits limits;    /* For compare_key_set(). */
    struct compare_counts counts; /* The result. */
    bool is_denied;               /* The comparison has failed because of a missing permission. */
};

/* Compares all keys without waiting for a running import, and prints the first differences to
 * stderr. Returns false after printing an error. */
MUST_USE bool compare_run(const struct import_options *options, struct compare_request *request);

/* The steps of compare_run(), for a switch. Each returns NULL or false after printing an error. */

/* Connects to both sides. `request` must outlive the comparison, and receives its results. */
struct comparison *compare_open(const struct import_options *options,
                                struct compare_request *request);
void compare_close(struct comparison *c);
/* Waits until sennit has the writes that the source has now. */
MUST_USE bool compare_wait_for_import(struct comparison *c);
MUST_USE bool compare_all(struct comparison *c);
/* Compares some keys again, and all keys of the databases whose bits are set in `databases`. Counts
 * only the differences. */
MUST_USE bool compare_key_set(struct comparison *c, const struct key_set *set, uint64_t databases);

/* Returns whether every key was found to be equal. */
bool compare_is_equal(const struct compare_counts *counts);
/* Prints the counts to stdout. */
void compare_print_counts(const struct compare_counts *counts);
/* Adds the counts to a JSON object, as its member "comparison". */
void compare_add_json(struct buf *doc, const struct compare_counts *counts);
