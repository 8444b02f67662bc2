/* SPDX-License-Identifier: Apache-2.0 */
/* box - a Lua 5.1 state for programs of applications.  They reach nothing outside of it, end within
 * their bounds, and find the same state each time.
 *
 *     struct box *b = box_new(mem);
 *     if (box_load(b, "sum", text, &why))
 *         if (box_run(b, bound, call_sum, &job, &why)) ...  `job` has what call_sum() put there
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

struct box;

enum { /* the cost of work on strings */
       BOX_COMPARED_BYTES_PER_STEP = 256,
       BOX_COPIED_BYTES_PER_STEP = 64,
       BOX_PARSED_BYTES_PER_STEP = 16, /* a string is converted to a number */
};

struct box_timer {
    uint64_t (*run_time_ns)(void); /* a clock; NULL: runs are not timed */
    uint64_t limit_ns;             /* for each run */
};

struct box_bound {
    size_t steps; /* instructions, and what library functions count for */
    size_t bytes; /* of memory */
};

struct box *box_new(struct mem *mem);
/* Creates a sandbox that hashes strings and counts steps exactly as feature level 3 does, so that a
 * program gives the same result as on a server of that level. */
struct box *box_new_legacy(struct mem *mem);
bool box_is_legacy(lua_State *L);
/* Limits the run time of all later runs, in addition to their steps and memory. */
void box_set_timer(struct box *b, struct box_timer timer);
void box_free(struct box *b); /* NULL is nothing */
/* Each run finds what f(L) sets up.  It raises no errors. */
void box_add(struct box *b, lua_CFunction f);

/* Later runs find the program as a function in the registry, under its name. */
MUST_USE bool box_load(struct box *b, const char *name, struct bytes text,
                       struct buf *why);

/* Calls f(L) with `arg` as its one argument, a light userdata.  It may raise errors: then it holds
 * nothing that must be freed. */
MUST_USE bool box_run(struct box *b, struct box_bound bound, lua_CFunction f, void *arg,
                      struct buf *why);
/* The same, but later runs find what this one leaves, if it succeeds. */
MUST_USE bool box_prepare(struct box *b, struct box_bound bound, lua_CFunction f,
                          void *arg, struct buf *why);
/* The last run was ended by a bound, or by box_stop(). */
bool box_was_stopped(const struct box *b);

/* For functions that the program calls: these steps count as well.  Past the bound it raises an
 * error. */
void box_count(lua_State *L, size_t steps);
/* Like box_count(), for work that a legacy sandbox does not count. */
void box_count_unless_legacy(lua_State *L, size_t steps);
/* Counts a traversal of the table at stack index `at`, including its free slots. */
void box_count_walk(lua_State *L, int at);
/* Returns the steps that it takes to convert the value at stack index `at` to a number. */
size_t box_parse_steps(lua_State *L, int at);
/* Stops the run if its run time is used up.  Call it after work whose steps are only an estimate. */
void box_check_time(lua_State *L);
/* Raises an error that ends the run, as a bound does. */
int box_stop(lua_State *L, const char *why);

/* Lua's pcall and xpcall, which don't catch the end of the run. */
int box_pcall(lua_State *L);
int box_xpcall(lua_State *L);
