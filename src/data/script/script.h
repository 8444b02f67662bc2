/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the state of a running Lua script or function (EVAL, FCALL and their
 * variants). Private to src/data.
 *
 * redis.call() evaluates each command on the same view as the script's own call. All
 * effects of a script therefore form one log entry, and the script itself is never
 * logged.
 *
 *     eval_script() ──► sandbox_run() ──► Lua code ──► redis.call() ──► command_run()
 *     script.c                                         script_call.c
 *
 * script_value.c converts between RESP replies and Lua values.
 *
 * A Lua error jumps out of C functions with longjmp, so those functions must not hold
 * memory that needs freeing. Such memory belongs in struct script_run. The script can be suspended
 * or abandoned in any call into Lua (script/execution.h). */
#pragma once

#include "data/eval.h"
#include "data/usage/usage.h"
#include "script/execution.h"

enum {
    /* Assumed duration of one Lua instruction. The simulator gives scripts no clock, so
     * there this constant converts a script's time limit to a number of instructions. */
    SCRIPT_NS_PER_STEP = 40,
    /* Maximum total size of a script's writes and pub/sub messages. The same limit
     * applies separately to the script's reply. */
    SCRIPT_OUTPUT_MAX = 128 << 20,
    SCRIPT_BYTES_PER_STEP = 8, /* Copying this many bytes counts as one instruction. */
};

struct script_run {
    const struct command_call *call; /* The EVAL or FCALL call. */
    struct script_execution execution;
    struct bytes name; /* Refers to execution.name. */
    const struct bytes *keys, *args;
    uint32_t n_keys, n_args;
    uint32_t last_key; /* Index in `keys` of the key that a command used last. */
    bool is_read_only;
    /* If set, a command that fails with the error FULL aborts the script and undoes its writes. */
    bool stops_if_full;
    bool is_refused; /* The error in `last_reply` has stopped the script, and is its reply. */
    uint8_t resp;    /* The RESP version of the replies that the script receives. */
    uint64_t random_state;
    /* The size of the request's writes and pub/sub messages (script_output_bytes()) when
     * the script began. Only later output counts against the script's limit. */
    uint64_t output_before;
    struct buf last_reply;   /* The reply to the script's last command. */
    struct buf matched_keys; /* The matches of the running KEYS or SCAN. */
    struct buf why;          /* The error that the sandbox reports. */
    bool has_failed;
    struct buf error; /* The error text for the reply if the script fails. */
    /* The error code if sennit stopped the script or cannot return its result. Otherwise
     * ERROR_NONE. */
    enum error_code abort_error;
    /* What has been recorded of this run (data/usage/usage.h). */
    struct {
        struct usage_scope scope;
        bool has_left_slot, has_written;
        int32_t slot;
    } usage;
};

/* Installs the `redis` API and the other libraries in a Lua state. Passed to script_cache_new(). */
int script_install_globals(lua_State *L);
/* Returns the state of the script that is running in `L`, as set by script_set_current_run(). */
struct script_run *script_current_run(lua_State *L);
/* Attaches `r`, the state of the script that is about to run, to the Lua state. */
void script_set_current_run(lua_State *L, struct script_run *r);

/* Starts to record the script's uses of commands, with its declared keys. */
void script_begin_usage(struct script_run *r);

/* Returns the size of the writes and pub/sub messages that the request has produced so
 * far. */
uint64_t script_output_bytes(const struct command_call *call);

/* Evaluates one of the script's commands. If that abandons the request, abandons the script too. */
void script_run_command(const struct command_call *call);

/* Returns whether the command is KEYS, SCAN, DBSIZE or RANDOMKEY. */
bool script_is_key_listing_command(const struct command *c);
/* Executes KEYS, SCAN, DBSIZE or RANDOMKEY for a script, on the shard where the script
 * runs, and writes the reply to r->last_reply. If the script reaches a limit, raises a Lua
 * error that ends the script. */
void script_list_keys(lua_State *L, struct script_run *r, const struct command_call *call);

/* Converts a command's RESP reply to a Lua value and pushes that value. */
void script_push_reply(lua_State *L, struct bytes reply);
/* Writes the Lua value on top of the stack as the call's reply. On failure, writes
 * nothing and returns the error code. */
enum error_code script_reply_with_result(const struct command_call *call, lua_State *L);
