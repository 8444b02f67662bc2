/* SPDX-License-Identifier: Apache-2.0 */
/* A meter limits the work of one run of a Lua script, by counted steps, by run time, or
 * by both. Only sandbox.c uses this header.
 *
 * A step is one Lua instruction, or library work of about the same duration. Steps are
 * deterministic, so they limit the scripts that must behave identically on all servers.
 * Run time reflects the real cost, so it limits the scripts that only one server runs.
 *
 * The clock is read from Lua's instruction hook and from sandbox_charge_steps(). One instruction
 * or library call can take time in proportion to the largest object of the run, so the
 * hook runs more often as that object grows. */
#pragma once

#include "script/sandbox.h"

struct script_meter {
    lua_State *lua;
    lua_Hook hook;
    /* Count a script's work exactly as older sennit releases (feature level 3) do, so
     * that old and new servers stop a script at the same point. See
     * sandbox_new(). */
    bool legacy;
    struct sandbox_timer timer;

    /* Remaining budget in steps (Lua instructions or equivalent work). 0 means that the
     * script has been stopped. */
    size_t steps_left;
    /* Work counted since the clock was last read, in steps (Lua instructions). */
    size_t steps_untimed;
    uint64_t deadline_ns;
    bool timed_out;

    /* Size of the largest allocation that the running script can access. */
    size_t largest_bytes;
    /* Size of the largest allocation that the sandbox keeps between script runs.
     * `largest_bytes` is reset to this value at the start of each run. */
    size_t largest_saved_bytes;
    /* `has_long_string`: a string of at least LONG_STRING_BYTES exists in the current
     * script run. `has_saved_long_string`: such a string exists at the start of every run. */
    bool has_long_string, has_saved_long_string;
};

/* Begins a script run with the timer's full time limit and a budget of `steps` Lua
 * instructions or equivalent work. */
void meter_begin_run(struct script_meter *m, size_t steps);
/* Records that the Lua objects that exist now will also exist at the start of all later
 * script runs. Call this when the sandbox saves its state. */
void meter_save_baseline(struct script_meter *m);
/* Subtracts `steps` (Lua instructions or equivalent work) from the script's budget.
 * Returns false if the script has reached its instruction or time limit. */
bool meter_charge_steps(struct script_meter *m, size_t steps);
/* Raises the script's limits by `steps` and by `ns` of run time. */
void meter_extend_limits(struct script_meter *m, size_t steps, uint64_t ns);
/* Reads the clock, if the meter has a timer. Returns false if the script has exceeded its
 * time limit. */
bool meter_has_time_left(struct script_meter *m);
/* Records that the script allocates `bytes`. For a large allocation, also reads the
 * clock, and returns false if the script has exceeded its time limit. */
bool meter_record_allocation(struct script_meter *m, size_t bytes);
/* Counts the work of looking up a string of `len` bytes in Lua's string table, which
 * compared `compared_bytes`. An error cannot be raised during the lookup, so if this work
 * reaches a limit, the next meter_charge_steps() reports that. */
void meter_charge_string_lookup(struct script_meter *m, size_t len, size_t compared_bytes);
/* Returns how much work to count, in steps (Lua instructions), for one call of Lua's
 * instruction hook. */
size_t meter_hook_steps(const struct script_meter *m, const lua_Debug *frame);
/* Returns the cost, in steps (Lua instructions), of a traversal of the table at stack
 * index `at`. */
size_t meter_traversal_steps(const struct script_meter *m, int at);
