/* SPDX-License-Identifier: Apache-2.0 */
/* An execution is one run of an EVAL script or FCALL function that has begun and has not ended.
 *
 * An execution reports the script's work with coroutine_charge(), so the script can be suspended or
 * abandoned at any point, like any command (base/coroutine.h). Several executions can thus exist at
 * once. Each has a sandbox to itself, which stays valid if the script or library is removed.
 *
 *      script_execution_await_start(scripts);          before looking up the script
 *      script_execution_begin(&e, scripts, sandbox);
 *      sandbox_run(sandbox, ...);
 *      script_execution_end(&e);                       also after a non-local exit
 *
 * An execution ends by itself if its coroutine is reset.
 *
 * Memory. A script waits while the server has EXECUTIONS_MAX executions. An execution is large once
 * its sandbox has held more than EXECUTION_SMALL_BYTES_MAX. An execution waits before it becomes
 * large, until there is space for all large executions at their limit, or it is the only one. A
 * request that cannot be suspended does not wait.
 *
 * Time. The time limit does not count the time for which the script is suspended. */
#pragma once

#include "script/cache.h"
#include "script/sandbox.h"

enum {
    SCRIPT_BYTES_MAX = 64 << 20, /* Limit on the memory that a script holds. */
    EXECUTIONS_MAX = 32,
    LARGE_EXECUTIONS_MAX = 4,
    EXECUTION_SMALL_BYTES_MAX = 4 << 20,
};

struct script_execution {
    /* ---- set by the caller of script_execution_begin() ---- */
    char name[FUNCTION_NAME_MAX + 1]; /* The SHA1 of the script, or the name of the function. */
    const char *fcall_name;           /* "fcall" or "fcall_ro", or NULL for a script. */

    struct script_cache *scripts;
    struct script_execution *next;
    struct sandbox *sandbox;
    bool is_large;
    bool is_killed;
    bool was_suspended;
    uint64_t run_ns;      /* The run time up to the last suspension. */
    uint64_t switched_ns; /* When the script began, or was last suspended or resumed. */
};

/* Suspends the caller until another execution may begin. */
void script_execution_await_start(struct script_cache *s);
/* Begins an execution in `sandbox`, which must not be borrowed. */
void script_execution_begin(struct script_execution *e, struct script_cache *s,
                            struct sandbox *sandbox);
/* Ends the execution and returns its sandbox. */
void script_execution_end(struct script_execution *e);
/* Marks all executions of functions, or of scripts, as killed. Each then stops within one step.
 * Returns false if there is none. */
bool script_executions_kill(struct script_cache *s, bool functions);
