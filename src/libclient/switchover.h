/* SPDX-License-Identifier: Apache-2.0 */
/* Moves the writes from a source to its copy, the *target*, for `sennit import --switch` and
 * `sennit mirror --switch`. Each kind of source implements the steps. This module decides their
 * order, their time limits, and what follows a failure:
 *
 *   1. Wait until the target is close behind, and check that it could take over.
 *   2. Compare all keys, and then those that have changed meanwhile, while they become fewer. The
 *      last passes postpone large keys, so that those passes are short. Repeat step 1.
 *   3. Freeze the source, and wait until the target has every write.
 *   4. Compare the remaining keys, the small ones first, for about a second at most.
 *   5. Promote the target.
 *
 * A failure or a signal before step 5 undoes the switch. A failure in step 5 does not, because a
 * promotion may succeed without a reply. Both sides are therefore never writable together, and
 * running the command again completes the switch. */
#pragma once

#include "libclient/cluster_link.h"

enum switch_step {
    STEP_INSPECT, /* Looks for an earlier switch. Runs once, and a failure is not undone. */
    STEP_CATCH_UP,
    STEP_CHECK,
    STEP_COMPARE_ALL,     /* Also begins to collect the keys that change, and sets `n_changed`. */
    STEP_COMPARE_CHANGES, /* Compares the collected keys within `limits`, and sets `n_changed`. */
    STEP_FREEZE,
    STEP_DRAIN,
    STEP_CONFIRM, /* The last check before the promotion. */
    STEP_PROMOTE,
    STEP_UNDO, /* Makes the source writable. May follow any step but the first and STEP_PROMOTE. */
};

enum switch_result {
    SWITCH_DONE = 1,
    SWITCH_PENDING, /* Run this step again, until its time limit. */
    SWITCH_REPEAT,  /* Return to STEP_FREEZE. */
    SWITCH_RESTART, /* Undo the switch, and return to STEP_CATCH_UP. */
    SWITCH_RESUME,  /* An earlier run has begun the promotion, so only STEP_PROMOTE remains. */
    SWITCH_FAILED,
};

/* The times after which a pass leaves large keys, and all keys, to the next pass. 0 means never. */
struct pass_limits {
    uint64_t large_keys_until_ms, keys_until_ms;
};

struct switchover {
    enum switch_result (*run_step)(void *context, enum switch_step step);
    void *context;
    /* The limit for STEP_CATCH_UP, or 0; and for steps 3 and 4 together, and each other step. */
    uint64_t catch_up_timeout_ms, timeout_ms;
    bool skips_comparison; /* A step may set this too. */

    /* For the steps to read. */
    uint64_t freeze_ms; /* When the current attempt has begun STEP_FREEZE, or 0. */
    struct pass_limits limits;

    /* For the steps to set. */
    uint64_t n_changed; /* The number of keys that another pass would compare. */
    char reason[LINK_ERROR_MAX + 512];
};

/* Runs the steps, and returns whether the target has been promoted. */
MUST_USE bool switchover_run(struct switchover *w);
/* Sets the reason for a step's result, and returns `result`. A step that sets no reason for
 * SWITCH_FAILED has printed the cause. */
PRINTF_LIKE(3, 4)
enum switch_result switchover_explain(struct switchover *w, enum switch_result result,
                                      const char *format, ...);
/* Lets SIGINT and SIGTERM undo the switch instead of ending the process, except for the third
 * signal. switchover_run() does this before STEP_FREEZE at the latest. */
void switchover_catch_signals(void);
/* Returns whether a signal has arrived. A step that takes long should then fail. */
bool switchover_is_interrupted(void);

static inline enum switch_result switch_done_if(bool ok)
{
    return ok ? SWITCH_DONE : SWITCH_FAILED;
}
