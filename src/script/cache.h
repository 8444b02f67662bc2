/* SPDX-License-Identifier: Apache-2.0 */
/* texts - the scripts that a server was given, by the SHA1 of their text, each in a box of its own.
 *
 *     struct script *script = scripts_keep(scripts, text, &why);      it is Lua
 *     ... scripts_find(scripts, sha) ...                              later
 *     sandbox_run(script_sandbox(scripts, script), bound, f, &job, &why)      f() finds it as SCRIPT_NAME
 *
 * Limits    SCRIPT_TEXT_MAX for one; SCRIPTS_BYTES_MAX for all, of which those go that were not used
 *           for longest; SCRIPT_SANDBOXES_MAX boxes, of 0.2 MB mostly
 * Owner     a script is good until the next call of scripts_keep() or scripts_forget()
 * Threads   the loop's alone */
#pragma once

#include "base/buf.h"
#include "base/hmap.h"
#include "base/ids.h"
#include "script/functions.h"
#include "script/shebang.h"

#define SCRIPT_NAME "user_script" /* errors begin with it, and the line */

enum {
    SCRIPT_TEXT_MAX = 128 * 1024,
    SCRIPT_SHA_LEN = 40,
    SCRIPT_SANDBOXES_MAX = 64,
    SCRIPTS_BYTES_MAX = 32 << 20,
};

#define SCRIPT_LIMIT_DEFAULT_NS (400 * MS_NS)

struct script {
    struct bytes text;
    char sha[SCRIPT_SHA_LEN + 1];
    uint8_t flags;                /* enum script_flag */
    struct sandbox *sandbox;      /* NULL until it is needed again */
    struct script *older, *newer; /* by their last use */
};

struct scripts {
    struct mem *mem;
    lua_CFunction open; /* sets up what they find beside Lua's own functions */
    /* redis.log(), with one of its levels; NULL: nobody listens. */
    void (*log)(void *ctx, int level, struct bytes text);
    /* Receives each command that a script executes.  NULL: no server has a monitor. */
    void (*monitor)(void *ctx, uint8_t database, const struct bytes *args,
                    uint32_t n_args);
    void *ctx;
    uint64_t (*run_time_ns)(void); /* NULL in the simulator, where steps stand for time */
    const uint64_t *limit_ns;      /* the run time that one script may use */
    uint64_t spent_ns; /* by all scripts since the event loop last sent its messages */
    bool has_yielded;  /* scripts_must_yield(), and the messages have been sent since */
    struct hmap by_sha;
    struct script *oldest, *newest;
    size_t bytes;
    struct script *sandboxed[SCRIPT_SANDBOXES_MAX]; /* a ring */
    uint32_t next_sandbox;
    struct functions functions; /* the meta shard's: scripts_forget() leaves them */
    bool functions_stale; /* they may be older than before this server's last start */
};

struct scripts *scripts_new(struct mem *mem, lua_CFunction open);
void scripts_free(struct scripts *s);
/* NULL: it is too long, or no Lua; `why` says where. */
struct script *scripts_keep(struct scripts *s, struct bytes text, struct buf *why);
struct script *scripts_find(struct scripts *s, struct bytes sha); /* or NULL */
struct sandbox *script_sandbox(struct scripts *s, struct script *script);
void scripts_forget(struct scripts *s); /* all */

/* Returns whether further scripts must wait for the next event loop iteration.  Otherwise many slow
 * scripts in a row would delay the heartbeats, and cause an election. */
static inline bool scripts_must_yield(const struct scripts *s)
{
    return s->spent_ns >= 50 * MS_NS;
}

/* SHA1, in hexadecimal digits. */
void script_sha(struct bytes text, char out[SCRIPT_SHA_LEN + 1]);
