/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit mirror` copies keyspaces from a *source* cluster into a *target* cluster. The process has
 * no state of its own. README.md describes the parts. */
#pragma once

#include "data/error_code.h"
#include "libclient/arg_list.h"
#include "libclient/job_report.h"

struct mirror_options {
    struct cli_target from, to;
    struct arg_list keyspaces; /* Empty for the whole cluster. */
    struct arg_list prefixes;  /* Empty for all keys. Otherwise the target is a *partial copy*. */
    bool may_resnapshot, may_replace, is_switchover, only_unregisters;
    bool skips_comparison; /* --no-compare */
    bool compares, prints_json, accepts_source, ignores_regions;
    /* For how long a switchover may keep the source read-only, or a comparison waits for a target
     * that does not advance. */
    uint64_t timeout_ms;
    struct verify_options verify;
};

enum mirror_result {
    MIRROR_OK = 1,
    MIRROR_RETRY,    /* Start again with the setup. The error text has the reason, if any. */
    MIRROR_FAILED,   /* The error text has the reason. */
    MIRROR_PROMOTED, /* The target has been promoted. */
};

/* Mirrors until every keyspace has stopped, or performs a switchover. Returns the exit code. */
int mirror_run(const struct mirror_options *options);
/* Works like mirror_run(), for the setting mirror-from. Never uses a target that has been promoted,
 * unless it has switched back. Returns JOB_EXIT_FINAL for a promoted target that is writable. */
int mirror_run_job(const struct mirror_options *options);
/* Promotes the keyspaces of the target. Returns the exit code. */
int mirror_promote(const struct mirror_options *options);
/* Lets the next mirror replace the target's keyspaces, whatever its source has. Returns the exit
 * code. */
int mirror_accept_source(const struct mirror_options *options);
/* Prints the keys in which the two clusters differ. Returns the exit code. */
int mirror_compare(const struct mirror_options *options);

/* Prints a line about a keyspace to stdout. */
PRINTF_LIKE(2, 3) void mirror_print(const char *keyspace, const char *format, ...);
/* Returns whether `reply` is exactly the error `code`. */
bool mirror_reply_is_error(const struct resp_value *reply, enum error_code code);
/* Returns whether the error reply means that the target's options, shards or cursors have changed
 * since they were read. */
bool mirror_has_target_changed(const struct resp_value *reply);
