/* SPDX-License-Identifier: Apache-2.0 */
/* A meter limits the work of one run of a Lua script, by counted steps, by run time, or
 * by both. Only sandbox.c uses this header.
 *
 * A step is one Lua instruction, or library work of about the same duration. Steps are
 * deterministic, so they limit the scripts that must behave identically on all servers.
 * Run time reflects the real cost, so it limits the scripts that only one server runs.
 *
 * The clock is read from Lua's instruction hook and from sandbox_count(). One instruction
 * or library call can take time in proportion to the largest object of the run, so the
 * hook runs more often as that object grows. */
#pragma once

#include "script/sandbox.h"

struct meter {
    lua_State *lua;
    lua_Hook hook;
    bool legacy; /* Count steps as feature level 3 does; see sandbox_new_legacy(). */
    struct sandbox_timer timer;

    size_t steps_left;    /* Remaining steps. 0 means that the run has been stopped. */
    size_t steps_untimed; /* Steps counted since the clock was last read. */
    uint64_t deadline_ns;
    bool timed_out;

    size_t largest_bytes; /* Size of the largest allocation that the run can access. */
    /* The value of `largest_bytes` at the start of each run. */
    size_t largest_kept_bytes;
    /* Whether a long string exists in the current run, and whether one exists at the
     * start of each run. */
    bool has_long_string, keeps_long_string;
};

/* Begins a run with a budget of `steps` steps and the timer's full time limit. */
void meter_begin(struct meter *m, size_t steps);
/* Records that the objects of the current run will exist at the start of all later
 * runs. */
void meter_keep(struct meter *m);
/* Counts steps.  Returns false if the run has reached a limit. */
bool meter_count(struct meter *m, size_t steps);
/* Reads the clock, if the meter has a timer. Returns false if the time is used up. */
bool meter_has_time(struct meter *m);
/* Records an allocation.  Returns false if the time is used up. */
bool meter_allocate(struct meter *m, size_t bytes);
/* Records that Lua has looked up a long string.  The next meter_count() reports a limit that this
 * work has reached, because an error cannot be raised during the lookup. */
void meter_intern(struct meter *m, size_t len, size_t compared_bytes);
/* Returns the steps to count for one call of Lua's instruction hook. */
size_t meter_hook_steps(const struct meter *m, const lua_Debug *frame);
/* Returns the steps to count for a traversal of the table at stack index `at`. */
size_t meter_walk_steps(const struct meter *m, int at);
