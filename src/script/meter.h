/* SPDX-License-Identifier: Apache-2.0 */
/* meter - limits the work of one run of a program, by counted steps, by run time, or by both.
 *
 * A step is one Lua instruction, or library work of about the same duration.  Steps are deterministic,
 * so they limit the programs that must behave identically on all servers.  Run time is exact, so it
 * limits the programs that only one server runs.
 *
 * The clock is read from Lua's instruction hook and from sandbox_count().  One instruction or library call
 * takes time in proportion to the largest object of the run, so the hook runs more often as that object
 * grows.
 *
 * Private to sandbox.c. */
#pragma once

#include "script/sandbox.h"

struct meter {
    lua_State *lua;
    lua_Hook hook;
    bool legacy; /* see sandbox_new_legacy() */
    struct sandbox_timer timer;

    size_t steps_left;    /* 0: the run is stopped */
    size_t steps_untimed; /* counted since the clock was last read */
    uint64_t deadline_ns;
    bool timed_out;

    size_t largest_bytes;      /* the largest allocation that the run can reach */
    size_t largest_kept_bytes; /* the same, of the state in which each run begins */
    bool has_long_string, keeps_long_string; /* likewise */
};

/* Begins a run with this many steps, and with the full time of the timer. */
void meter_begin(struct meter *m, size_t steps);
/* Makes the objects of the current run a part of all later runs. */
void meter_keep(struct meter *m);
/* Counts steps.  Returns false if the run has reached a limit. */
bool meter_count(struct meter *m, size_t steps);
/* Reads the clock, if there is one.  Returns false if the time is used up. */
bool meter_has_time(struct meter *m);
/* Records an allocation.  Returns false if the time is used up. */
bool meter_allocate(struct meter *m, size_t bytes);
/* Records that Lua has looked up a long string.  The next meter_count() reports a limit that this
 * work has reached, because an error cannot be raised during the lookup. */
void meter_intern(struct meter *m, size_t len, size_t compared_bytes);
/* Returns the steps to count for one call of the hook. */
size_t meter_hook_steps(const struct meter *m, const lua_Debug *frame);
/* Returns the steps to count for a traversal of the table at stack index `at`. */
size_t meter_walk_steps(const struct meter *m, int at);
