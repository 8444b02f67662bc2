/* SPDX-License-Identifier: Apache-2.0 */
/* A server's cache of the Lua scripts for EVAL and EVALSHA, indexed by the SHA1 of their text. Each
 * script runs in its own sandbox (sandbox.h).
 *
 *      struct script *script = script_cache_add(scripts, text, &why);  compile and cache
 *      script = script_cache_find(scripts, sha);                       look up later
 *      sandbox_run(script_get_sandbox(scripts, script), limits, f, &job, &why);
 *
 * The callback f() finds the compiled script in the Lua registry under SCRIPT_NAME.
 *
 * A script has at most SCRIPT_TEXT_MAX bytes. When all scripts together exceed
 * SCRIPT_CACHE_BYTES_MAX, the least recently used scripts are evicted. At most SCRIPT_SANDBOXES_MAX
 * scripts have a sandbox, which typically takes 0.2 MB. The other scripts are compiled again when
 * needed.
 *
 * A pointer to a script is valid until the next call of script_cache_add() or script_cache_clear(),
 * which other clients can cause while a script is suspended (execution.h).
 * Only the event loop thread may use the cache. */
#pragma once

#include "base/buf.h"
#include "base/dlist.h"
#include "base/hmap.h"
#include "base/ids.h"
#include "script/functions.h"
#include "script/shebang.h"

/* The Lua chunk name of a script. Error messages start with this name and a line
 * number. */
#define SCRIPT_NAME "user_script"

enum {
    SCRIPT_TEXT_MAX = 128 * 1024,
    SCRIPT_SHA_LEN = 40,
    SCRIPT_SANDBOXES_MAX = 64,
    SCRIPT_CACHE_BYTES_MAX = 32 << 20,
};

#define SCRIPT_LIMIT_DEFAULT_NS (400 * NS_PER_MS)

struct lua_State;

struct script {
    struct bytes text;
    char sha[SCRIPT_SHA_LEN + 1];
    uint8_t flags;      /* Bits of enum script_flag. */
    bool awaits_memory; /* A long run had to wait for memory, which may still be scarce. */
    /* The Lua state that holds the compiled script, or NULL if that state was evicted.
     * script_get_sandbox() then creates a new one. */
    struct sandbox *sandbox;
    struct dlist_link link; /* In script_cache.by_use. */
};

struct script_cache {
    struct mem *mem;
    /* Called in each new sandbox to add globals, such as `redis`. */
    int (*add_globals)(struct lua_State *L);
    /* Receives the level and text of each redis.log() call. May be NULL. */
    void (*log)(void *ctx, int level, struct bytes text);
    /* Receives each command that a script executes, for MONITOR. NULL if no server has a
     * MONITOR client. */
    void (*monitor)(void *ctx, uint8_t database, const struct bytes *args, uint32_t n_args);
    struct buf *monitor_lines; /* The buffer to which monitor() appends. May be NULL. */
    void *ctx;
    /* The clock for the run time limit. NULL in the simulator, which limits the number of
     * Lua instructions instead. */
    uint64_t (*run_time_ns)(void);
    const uint64_t *limit_ns; /* Maximum run time of one script. */
    /* Total run time of scripts since the event loop last sent its network messages. If
     * this gets too long, further scripts wait, so that heartbeats are not delayed
     * (scripts_must_yield()). */
    uint64_t spent_ns;
    /* The previous event loop iteration used up the time allowed for scripts
     * (scripts_must_yield()), so further scripts had to wait. The loop has since sent its
     * network messages, and the waiting scripts may run. */
    bool has_yielded;
    /* Garbage counts against the memory limit of a new library, because servers of an older release
     * must be able to load that library too. */
    bool loads_without_collection;
    struct script_execution *executions; /* The list of running scripts (execution.h). */
    uint32_t n_executions, n_large_executions;
    struct hmap by_sha;
    struct dlist by_use; /* All scripts, the least recently used first. */
    size_t bytes;
    /* Ring buffer of the scripts that currently have a Lua state (sandbox), in the order
     * in which those states were created. The oldest state is freed first. */
    struct script *sandboxed[SCRIPT_SANDBOXES_MAX];
    uint32_t next_sandbox;
    /* The libraries from FUNCTION LOAD, which are replicated with the cluster metadata.
     * script_cache_clear() does not remove them. */
    struct library_set functions;
    /* True after a restart, until this server has caught up with the cluster metadata.
     * Until then, `functions` may be older than the libraries that this server had before
     * the restart. */
    bool functions_stale;
};

/* Returns an empty cache. `add_globals` is called in each new sandbox. */
struct script_cache *script_cache_new(struct mem *mem, int (*add_globals)(struct lua_State *L));
/* Frees the cache with all scripts and function libraries. */
void script_cache_free(struct script_cache *s);
/* Returns the cached script with this text, compiling and adding the script if necessary.
 * Returns NULL and appends the reason to `why` if the text is too long or invalid. */
struct script *script_cache_add(struct script_cache *s, struct bytes text, struct buf *why);
/* Returns the script with this hexadecimal SHA1 and marks the script as recently used.
 * Returns NULL if the script is not cached. */
struct script *script_cache_find(struct script_cache *s, struct bytes sha);
/* Returns the script's sandbox, compiling the script again if the sandbox was evicted or is
 * borrowed. */
struct sandbox *script_get_sandbox(struct script_cache *s, struct script *script);
void script_cache_clear(struct script_cache *s); /* Removes all scripts from the cache. */

/* Returns whether further scripts must wait for the next event loop iteration. Without
 * this pause, many short scripts in a row would delay all other clients. */
static inline bool scripts_must_yield(const struct script_cache *s)
{
    return s->spent_ns >= 8 * NS_PER_MS;
}

/* Counts the steps of glob matching (base/glob/glob.h) as script run time. A pipeline with
 * expensive patterns then yields to the event loop, like a pipeline of slow scripts. `s` may be
 * NULL. */
static inline void scripts_charge_glob_time(struct script_cache *s, uint64_t steps)
{
    /* The time per glob step is overestimated, so that matching yields to the event loop sooner
     * than scripts do. */
    enum { STEP_NS = 8 };

    if (s != NULL) s->spent_ns += steps * STEP_NS;
}

/* Writes the SHA1 of `text` as a zero-terminated string of hexadecimal digits. */
void script_sha(struct bytes text, char out[SCRIPT_SHA_LEN + 1]);
