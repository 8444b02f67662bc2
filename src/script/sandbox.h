/* SPDX-License-Identifier: Apache-2.0 */
/* box - a Lua 5.1 state for programs of applications.  They reach nothing outside of it, end within
 * their bounds, and find the same state each time.
 *
 *     struct box *b = sandbox_new(mem);
 *     if (sandbox_load(b, "sum", text, &why))
 *         if (sandbox_run(b, bound, call_sum, &job, &why)) ...  `job` has what call_sum() put there
 *
 * After each run all of the state's memory is put back to its bytes before it.  So a run leaves
 * nothing, however it ended, and needs no collector: Lua's is off, and all that a run ever asks for
 * counts, also what it has let go of.  That bounds the work of copying too.
 *
 * Errors    false, and a sentence in `why`, mostly with the line
 * Owner     `arg` and `text` are borrowed for the call
 */
#pragma once

#include <lua.h>

#include "base/buf.h"

struct sandbox;

enum { /* the cost of work on strings */
       SANDBOX_COMPARED_BYTES_PER_STEP = 256,
       SANDBOX_COPIED_BYTES_PER_STEP = 64,
       SANDBOX_PARSED_BYTES_PER_STEP = 16, /* a string is converted to a number */
};

struct sandbox_timer {
    uint64_t (*run_time_ns)(void); /* a clock; NULL: runs are not timed */
    uint64_t limit_ns;             /* for each run */
};

struct sandbox_bound {
    size_t steps; /* instructions, and what library functions count for */
    size_t bytes; /* of memory */
};

struct sandbox *sandbox_new(struct mem *mem);
/* Creates a sandbox that hashes strings and counts steps exactly as feature level 3 does, so that a
 * program gives the same result as on a server of that level. */
struct sandbox *sandbox_new_legacy(struct mem *mem);
bool sandbox_is_legacy(lua_State *L);
/* Limits the run time of all later runs, in addition to their steps and memory. */
void sandbox_set_timer(struct sandbox *b, struct sandbox_timer timer);
void sandbox_free(struct sandbox *b); /* NULL is nothing */
/* Each run finds what f(L) sets up.  It raises no errors. */
void sandbox_add(struct sandbox *b, lua_CFunction f);

/* Later runs find the program as a function in the registry, under its name. */
MUST_USE bool sandbox_load(struct sandbox *b, const char *name, struct bytes text,
                           struct buf *why);

/* Calls f(L) with `arg` as its one argument, a light userdata.  It may raise errors: then it holds
 * nothing that must be freed. */
MUST_USE bool sandbox_run(struct sandbox *b, struct sandbox_bound bound, lua_CFunction f,
                          void *arg, struct buf *why);
/* The same, but later runs find what this one leaves, if it succeeds. */
MUST_USE bool sandbox_prepare(struct sandbox *b, struct sandbox_bound bound,
                              lua_CFunction f, void *arg, struct buf *why);
/* The last run was ended by a bound, or by sandbox_stop(). */
bool sandbox_was_stopped(const struct sandbox *b);

/* For functions that the program calls: these steps count as well.  Past the bound it raises an
 * error. */
void sandbox_count(lua_State *L, size_t steps);
/* Like sandbox_count(), for work that a legacy sandbox does not count. */
void sandbox_count_unless_legacy(lua_State *L, size_t steps);
/* Counts a traversal of the table at stack index `at`, including its free slots. */
void sandbox_count_walk(lua_State *L, int at);
/* Returns the steps that it takes to convert the value at stack index `at` to a number. */
size_t sandbox_parse_steps(lua_State *L, int at);
/* Stops the run if its run time is used up.  Call it after work whose steps are only an estimate. */
void sandbox_check_time(lua_State *L);
/* Raises an error that ends the run, as a bound does. */
int sandbox_stop(lua_State *L, const char *why);

/* Lua's pcall and xpcall, which don't catch the end of the run. */
int sandbox_pcall(lua_State *L);
int sandbox_xpcall(lua_State *L);
