/* SPDX-License-Identifier: Apache-2.0 */
/* A sandbox is a Lua 5.1 state for untrusted scripts. A script cannot access anything outside the
 * sandbox, is stopped at its limits, and starts from the same state in every run. Work is measured
 * in steps: a step is one Lua instruction, or library work of about the same duration.
 *
 *      struct sandbox *b = sandbox_new(mem, false);
 *      if (sandbox_compile(b, "sum", text, &why))
 *          if (sandbox_run(b, limits, call_sum, &job, &why)) ...    result in `job`
 *
 * After each run, the memory of the Lua state is restored byte for byte. A run therefore leaves
 * nothing behind, even after an error, and collects its garbage at the same points whatever ran
 * before. README.md describes the collection.
 *
 * A function with a `why` parameter reports failure by returning false and appending the error text
 * to `why`. The text usually includes the script's line number. The `arg` and `text` parameters are
 * borrowed only for the call. */
#pragma once

#include <lua.h>

#include "base/buf.h"

struct sandbox;

/* Number of string bytes that count as one step (the cost of one Lua instruction), for
 * each kind of work. */
enum {
    SANDBOX_COMPARED_BYTES_PER_STEP = 256,
    SANDBOX_COPIED_BYTES_PER_STEP = 64,
    SANDBOX_COLLECTED_BYTES_PER_STEP = 256,
    /* Bytes per step (Lua instruction) when a string is converted to a number. */
    SANDBOX_PARSED_BYTES_PER_STEP = 16,
};

/* From this feature level, garbage is also collected in the scripts that must have the same result
 * on every server. Older releases count garbage against the memory limit. */
enum { SANDBOX_COLLECTION_FEATURE_LEVEL = 6 };

struct sandbox_timer {
    uint64_t (*run_time_ns)(void); /* The clock to read, or NULL for no time limit. */
    uint64_t limit_ns;             /* Maximum run time of each run. */
};

struct sandbox_limits {
    size_t steps; /* Maximum Lua instructions, including equivalent library work. */
    size_t bytes; /* Maximum size of the objects that the run adds and still references. */
    /* The first garbage collection begins when the run has added more than this. With 0, nothing is
     * collected, and `bytes` limits the total size of all allocations. */
    size_t collect_after_bytes;
};

/* Returns a new sandbox with the deterministic standard library (library.h). A `legacy` sandbox
 * hashes strings and counts a script's work exactly as older sennit releases (feature level 3) do.
 * During a rolling upgrade, a script then gives the same result on old and new servers. */
struct sandbox *sandbox_new(struct mem *mem, bool legacy);
/* Returns whether `L` belongs to a sandbox that imitates older sennit releases; see
 * sandbox_new(). */
bool sandbox_is_legacy(lua_State *L);
/* Sets a run time limit for all later script runs, in addition to their instruction and
 * memory limits. */
void sandbox_set_timer(struct sandbox *b, struct sandbox_timer timer);
/* Raises the time limit of the current run. */
void sandbox_extend_time_limit(struct sandbox *b, uint64_t ns);
/* Frees a sandbox, or makes sandbox_return() free a borrowed one. Accepts NULL. */
void sandbox_free(struct sandbox *b);
/* Calls f(L) and keeps the changes for all later runs, for example to add globals. `f`
 * must not raise an error. */
void sandbox_add_globals(struct sandbox *b, lua_CFunction f);

/* Receives a run's work (base/coroutine.h), and the memory that the sandbox is about to use. The
 * function may suspend the run or leave it by a non-local exit. The result false ends the run. */
typedef bool sandbox_work_fn(void *arg, size_t work, size_t used_bytes);

/* Makes the runs report their work to on_work(arg), until sandbox_return(). The runs of a sandbox
 * that is not borrowed only call coroutine_add_work(), and are never suspended. */
void sandbox_borrow(struct sandbox *b, sandbox_work_fn *on_work, void *arg);
/* Undoes sandbox_borrow(), and restores the Lua state if a run was abandoned. */
void sandbox_return(struct sandbox *b);
bool sandbox_is_borrowed(const struct sandbox *b);

/* Compiles `text`, and stores the resulting function in the Lua registry under `name` for
 * all later runs. Returns false if the text cannot be compiled. */
MUST_USE bool sandbox_compile(struct sandbox *b, const char *name, struct bytes text,
                              struct buf *why);

/* Calls f(L) within the limits of `limits`, with `arg` as a light userdata argument, and
 * then restores the Lua state. Returns false if `f` raises an error or reaches a limit. A
 * Lua error skips the rest of `f`, so `f` must not hold resources that need freeing. */
MUST_USE bool sandbox_run(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f,
                          void *arg, struct buf *why);
/* Like sandbox_run(), but if the run succeeds, keeps the changes for all later runs. */
MUST_USE bool sandbox_run_and_save(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f,
                                   void *arg, struct buf *why);
/* Returns whether the last run was ended by a limit or by sandbox_abort_script(). */
bool sandbox_was_aborted(const struct sandbox *b);

/* Charges `steps` against the script's instruction limit, for work done by a C function
 * that the script called. Raises a Lua error if the run has reached a limit. */
void sandbox_charge_steps(lua_State *L, size_t steps);
/* Lets a C function be suspended in a long loop whose steps it has charged in advance. */
void sandbox_report_work(lua_State *L, size_t work);
/* Raises the limits of the running script by `steps` and by `ns` of run time. */
void sandbox_extend_limits(lua_State *L, size_t steps, uint64_t ns);
/* Like sandbox_charge_steps(), but does nothing in a sandbox that imitates older sennit releases
 * (sandbox_new()). Use this for work that those releases do not count. */
void sandbox_charge_unless_legacy(lua_State *L, size_t steps);
/* Charges for building the string at stack index `at`, if that string already existed. Does nothing
 * with a static Lua, where the sandbox sees every string lookup. */
void sandbox_charge_built_string(lua_State *L, int at);
/* Charges the script's instruction limit for a traversal of the table at stack index
 * `at`, including the table's free slots. */
void sandbox_charge_traversal(lua_State *L, int at);
/* Returns the cost, in Lua instructions (steps), of converting the value at stack index
 * `at` to a number. */
size_t sandbox_number_parse_steps(lua_State *L, int at);
/* Stops the script if it has exceeded its time limit. Call this after work whose cost in
 * instructions can only be estimated. */
void sandbox_enforce_time_limit(lua_State *L);
/* Frees all unreachable objects and charges that work. Ends the run if it has reached a limit. */
void sandbox_collect_garbage(lua_State *L);
/* Ends the run if an object of this size alone would exceed the memory limit. */
void sandbox_require_space(lua_State *L, lua_Number bytes);
/* Ends the run with the error text `why`. As with a limit, the script cannot catch the
 * error. This function does not return. */
int sandbox_abort_script(lua_State *L, const char *why);

/* These two functions replace Lua's pcall() and xpcall(). They do not catch the errors
 * that limits and sandbox_abort_script() raise. */
int sandbox_pcall(lua_State *L);
int sandbox_xpcall(lua_State *L);
