/* SPDX-License-Identifier: Apache-2.0 */
/* script - EVAL, FCALL and their like: a program in Lua, for which redis.call() evaluates commands on the same
 * view.  So all of its effects are one entry, and the program itself is never logged.
 *
 *     eval_script()  ──► sandbox_run() ──► the program ──► redis.call() ──► command_run()
 *      script.c                                         script_call.c ◄──── RESP as values of Lua
 *                                                                            script_value.c
 *
 * An error of Lua jumps out of C functions, so they hold nothing then that must be freed: what lasts
 * longer lies in struct script_run.  Private to src/data. */
#pragma once

#include "data/eval.h"
#include "script/cache.h"

enum {
    SCRIPT_NS_PER_STEP = 40,       /* converts the time limit where there is no clock */
    SCRIPT_OUTPUT_MAX = 128 << 20, /* of its writes and messages; also of its reply */
    SCRIPT_BYTES_MAX = 64 << 20,   /* also what it has let go of */
    SCRIPT_BYTES_PER_STEP = 8,     /* of what is copied */
};

struct script_run {
    const struct command_call *call; /* of EVAL or FCALL */
    struct bytes name;               /* the SHA1 of a script, or the name of a function */
    const struct bytes *keys, *args;
    uint32_t n_keys, n_args;
    uint32_t last_key; /* that a command used */
    bool reads_only;
    uint8_t resp; /* in which commands answer the program */
    uint64_t random;
    uint64_t output_before;  /* script_output_bytes() when it began */
    struct buf heard;        /* the last answer */
    struct buf found;        /* the matches of the running KEYS or SCAN */
    struct buf error;        /* why it failed, as the reply says it */
    enum error_code refused; /* why its answer is none */
};

int script_open(lua_State *L); /* for scripts_new() */
struct script_run *script_run_of(lua_State *L);
void script_begin(lua_State *L, struct script_run *r); /* it is the one of this state */

/* Returns the size of the writes and pub/sub messages that the request has produced so far. */
uint64_t script_output_bytes(const struct command_call *call);

/* Returns whether the command is KEYS, SCAN, DBSIZE or RANDOMKEY. */
bool script_lists_keys(const struct command *c);
/* Executes one of those commands in the script's shard, with the reply in r->heard.  May stop the script. */
void script_list_keys(lua_State *L, struct script_run *r,
                      const struct command_call *call);

/* Pushes what a command answered. */
void script_push(lua_State *L, struct bytes reply);
/* Replies with the value on top; or nothing, and the outcome says why not. */
enum error_code script_reply(const struct command_call *call, lua_State *L);
