/* SPDX-License-Identifier: Apache-2.0 */
/* Implements EVAL, EVALSHA, FCALL, their _RO forms and the SCRIPT subcommands. */
#include "data/script/script.h"

#include <lauxlib.h>

#include "base/mutation.h"
#include "base/text.h"
#include "data/script/function.h"

enum {
    ERROR_MAX = 1000,
    FIRST_KEY = 3,
    /* Most scripts end before they have allocated this much, and so need no collection. */
    FIRST_COLLECTION_BYTES = 8 << 20,
};

/* ---- Running a script ---- */

static void push_string_array(lua_State *L, const struct bytes *at, uint32_t n)
{
    lua_createtable(L, (int)n, 0);
    for (uint32_t i = 0; i < n; i++) {
        lua_pushlstring(L, (const char *)at[i].at, at[i].len);
        lua_rawseti(L, -2, (int)i + 1);
    }
}

/* Formats an uncaught Lua error into r->error. This handler avoids allocating Lua memory,
 * because the script may have reached the memory limit. */
static int on_script_error(lua_State *L)
{
    struct script_run *r = script_current_run(L);
    lua_Debug at = {.currentline = -1};
    const char *code = "ERR ", *text = NULL;

    for (int level = 1; lua_getstack(L, level, &at) && lua_getinfo(L, "l", &at); level++)
        if (at.currentline >= 0) break;
    if (lua_istable(L, 1)) {
        lua_pushliteral(L, "err");
        lua_rawget(L, 1);
        code = lua_type(L, -1) == LUA_TSTRING ? "" : code;
    }
    if (lua_isstring(L, -1)) text = lua_tostring(L, -1);
    r->error.len = 0;
    buf_putf(&r->error, "%s%.*s script: %.*s, on @%s:%d.", code, ERROR_MAX,
             text != NULL ? text : luaL_typename(L, 1), BYTES_ARGS(r->name),
             command_is_fcall(r->call->command) ? FUNCTION_CHUNK_NAME : SCRIPT_NAME,
             at.currentline);
    return 1;
}

static int call_script_body(lua_State *L)
{
    enum { HANDLER = 2, PROGRAM }; /* Indexes on the Lua stack. */
    struct script_run *r = lua_touserdata(L, 1);

    script_set_current_run(L, r);
    lua_pushcfunction(L, on_script_error);
    if (command_is_fcall(r->call->command)) {
        function_push_callback(L, r->name);
        push_string_array(L, r->keys, r->n_keys);
        push_string_array(L, r->args, r->n_args);
    } else {
        lua_getfield(L, LUA_REGISTRYINDEX, SCRIPT_NAME);
        lua_pushliteral(L, "KEYS");
        push_string_array(L, r->keys, r->n_keys);
        lua_rawset(L, LUA_GLOBALSINDEX);
        lua_pushliteral(L, "ARGV");
        push_string_array(L, r->args, r->n_args);
        lua_rawset(L, LUA_GLOBALSINDEX);
    }
    if (lua_pcall(L, lua_gettop(L) - PROGRAM, 1, HANDLER) != 0) return lua_error(L);
    r->abort_error = script_reply_with_result(r->call, L);
    return 0;
}

static void run_in_sandbox(const void *arg)
{
    struct script_run *r = *(struct script_run *const *)arg;
    const struct script_cache *s = r->call->scripts;
    struct sandbox_limits limits = {SIZE_MAX, SCRIPT_BYTES_MAX, FIRST_COLLECTION_BYTES};

    if (s->run_time_ns == NULL) limits.steps = *s->limit_ns / SCRIPT_NS_PER_STEP;
    r->has_failed = !sandbox_run(r->execution.sandbox, limits, call_script_body, r, &r->why);
}

static void reply_with_failure(struct script_run *r)
{
    const struct command_call *call = r->call;
    const struct buf why = r->why;

    if (r->execution.is_killed) {
        *call->aborted = true;
        reply_errorf(call->reply, "ERR Script killed by user with %s KILL; nothing was applied",
                     command_is_fcall(call->command) ? "FUNCTION" : "SCRIPT");
    } else if (r->is_refused) {
        *call->aborted = true;
        buf_put(call->reply->out, r->last_reply.at, r->last_reply.len);
    } else if (sandbox_was_aborted(r->execution.sandbox)) {
        *call->aborted = true;
        reply_errorf(call->reply, "%s: %.*s",
                     r->abort_error != ERROR_NONE
                         ? error_by_code(r->abort_error)->text
                         : "ERR the script was stopped, and nothing is applied",
                     BYTES_ARGS(why));
    } else {
        if (IS_MUTANT(call->view->mutant, script_undone)) *call->aborted = true;
        /* on_script_error() normally formats the error text. The text is empty if Lua ran out of
         * memory before on_script_error() could run. */
        if (r->error.len == 0) buf_putf(&r->error, "ERR %.*s", BYTES_ARGS(why));
        buf_put_u8(&r->error, 0);
        reply_error(call->reply, (const char *)r->error.at);
    }
}

/* `name` and `sandbox` belong to a script or library, which may be removed during the run. */
static void run_script(struct script_run *r, struct bytes name, struct sandbox *sandbox)
{
    const struct command_call *call = r->call;
    struct script_execution *e = &r->execution;
    struct buf *monitor_lines = call->scripts->monitor_lines;
    const size_t before = call->reply->out->len;
    const size_t monitored_bytes = monitor_lines != NULL ? monitor_lines->len : 0;

    r->name = (struct bytes){memcpy(e->name, name.at, name.len), name.len};
    r->last_reply = r->matched_keys = r->error = r->why = eval_scratch_buf(call);
    r->output_before = script_output_bytes(call);
    script_begin_usage(r);
    script_execution_begin(e, call->scripts, sandbox);
    const bool has_ended = view_run_guarded(call->view, run_in_sandbox, &r);
    if (!has_ended || r->has_failed || e->is_killed) call->reply->out->len = before;
    if (!has_ended) {
        /* The script will start again, and MONITOR should show its commands once. */
        if (monitor_lines != NULL && !e->was_suspended) monitor_lines->len = monitored_bytes;
        eval_reply_error(call, ERROR_CORRUPT); /* As in command_run(). */
    } else if (r->has_failed || e->is_killed) {
        reply_with_failure(r);
    } else if (r->abort_error != ERROR_NONE) {
        eval_reply_error(call, r->abort_error);
    }
    script_execution_end(e);
    buf_free(&r->last_reply);
    buf_free(&r->matched_keys);
    buf_free(&r->error);
    buf_free(&r->why);
}

/* ---- Commands ---- */

static struct script *compile_and_cache_script(const struct command_call *call, struct bytes text)
{
    struct buf why = eval_scratch_buf(call);
    uint8_t flags;
    const bool is_lua = text.len > SCRIPT_TEXT_MAX ||
                        shebang_parse_script_flags(text, &flags, &why);
    struct script *script = is_lua ? script_cache_add(call->scripts, text, &why) : NULL;

    if (script == NULL)
        reply_errorf(call->reply, "ERR %s%.*s",
                     is_lua ? "Error compiling script (new function): " : "", BYTES_ARGS(why));
    buf_free(&why);
    return script;
}

/* Parses numkeys and initializes `r` with the keys and arguments. Returns false after
 * replying with an error. */
static bool parse_script_keys_and_args(const struct command_call *call, struct script_run *r)
{
    int64_t n;

    if (!eval_parse_int_arg(call, 2, &n)) return false;
    if (n < 0 || n > (int64_t)call->n_args - FIRST_KEY)
        return eval_fail(call, n < 0 ? ERROR_NUMKEYS_BELOW : ERROR_NUMKEYS);
    *r = (struct script_run){
        .call = call,
        .keys = call->args + FIRST_KEY,
        .n_keys = (uint32_t)n,
        .args = call->args + FIRST_KEY + n,
        .n_args = call->n_args - FIRST_KEY - (uint32_t)n,
        .is_read_only = !(call->command->flags & CF_WRITE),
        .resp = 2,
        .random_state = prng_next(call->prng) >> 16,
    };
    return true;
}

/* Applies the flags that a function or a script with a shebang declares. Returns false after
 * replying with an error. As in Redis, code that may write is refused if the call is read-only, and
 * does not start while memory is full unless it has the flag allow-oom. On a full disk, such code
 * may read and delete, and is undone when it tries to add data. */
static bool apply_script_flags(struct script_run *r, uint8_t flags)
{
    const struct command_call *call = r->call;

    r->is_read_only |= (flags & SCRIPT_NO_WRITES) != 0;
    if (flags & (SCRIPT_NO_WRITES | SCRIPT_NO_SHEBANG)) return true;
    if (r->is_read_only) return eval_fail(call, ERROR_LUA_MAY_WRITE);
    r->stops_if_full = (flags & SCRIPT_ALLOW_OOM) == 0;
    if (LIKELY(call->full_error == ERROR_NONE) || call->full_error == ERROR_FULL_DISK ||
        !r->stops_if_full)
        return true;
    (void)eval_retry_when_memory_frees(call, true);
    return eval_fail(call, call->full_error);
}

/* Returns whether the run was suspended, and then had to wait for memory. */
static bool has_waited_late(const struct script_run *r)
{
    return r->execution.was_suspended && r->abort_error != ERROR_NONE &&
           r->abort_error == r->call->full_error;
}

/* Makes a long script that has had to wait for memory wait before it starts, until the shortage
 * ends. Otherwise the end of each run would cause the next retry. Returns whether it waits. */
static bool await_memory_early(const struct script_run *r, bool *awaits_memory)
{
    if (LIKELY(!*awaits_memory) || r->is_read_only) return false;
    *awaits_memory = r->call->full_error != ERROR_NONE &&
                     eval_retry_when_memory_frees(r->call, true);
    if (*awaits_memory) eval_reply_error(r->call, r->call->full_error);
    return *awaits_memory;
}

void eval_script(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool by_sha = id == COMMAND_EVALSHA || id == COMMAND_EVALSHA_RO;
    struct script_run r;

    script_execution_await_start(call->scripts);
    if (!parse_script_keys_and_args(call, &r)) return;
    struct script *script = by_sha ? script_cache_find(call->scripts, call->args[1])
                                   : compile_and_cache_script(call, call->args[1]);
    if (script == NULL) {
        if (by_sha) eval_reply_error(call, ERROR_NOSCRIPT);
        return;
    }
    if (!apply_script_flags(&r, script->flags) || await_memory_early(&r, &script->awaits_memory))
        return;
    run_script(&r, bytes_of_str(script->sha), script_get_sandbox(call->scripts, script));
    script = has_waited_late(&r) ? script_cache_find(call->scripts, r.name) : NULL;
    if (script != NULL) script->awaits_memory = true;
}

void eval_fcall(const struct command_call *call)
{
    struct library_function f;
    struct script_run r;
    int64_t n;

    script_execution_await_start(call->scripts);
    const bool found = library_set_find_function(&call->scripts->functions, call->args[1], &f);
    if (!eval_require(call, found, ERROR_NO_FUNCTION)) return;
    if (!eval_require(call, parse_i64(call->args[2], &n), ERROR_FCALL_NUMKEYS)) return;
    if (!parse_script_keys_and_args(call, &r) || !apply_script_flags(&r, f.flags)) return;
    if (await_memory_early(&r, &f.library->awaits_memory)) return;
    r.execution.fcall_name = call->command->name;
    struct buf why = eval_scratch_buf(call);
    struct sandbox *sandbox = function_library_sandbox(call->scripts, f.library, &why);
    if (sandbox != NULL) run_script(&r, f.name, sandbox);
    /* The library failed to load. That happens if a different sennit version accepted the
     * library in FUNCTION LOAD, but this version cannot load it. */
    else
        reply_errorf(call->reply, "ERR %.*s", BYTES_ARGS(why));
    buf_free(&why);
    if (has_waited_late(&r) && library_set_find_function(&call->scripts->functions, r.name, &f))
        f.library->awaits_memory = true;
}

static void handle_script_exists(const struct command_call *call)
{
    reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 2; i < call->n_args; i++)
        reply_int(call->reply, script_cache_find(call->scripts, call->args[i]) != NULL);
}

static void handle_script_flush(const struct command_call *call)
{
    if (call->n_args > 3 || (call->n_args == 3 && !bytes_equal_nocase(call->args[2], "sync") &&
                             !bytes_equal_nocase(call->args[2], "async"))) {
        eval_reply_error(call, ERROR_SCRIPT_FLUSH);
        return;
    }
    script_cache_clear(call->scripts);
    reply_ok(call->reply);
}

void eval_script_subcommand(const struct command_call *call)
{
    const struct script *script;

    switch ((int)call->command->id) {
    case COMMAND_SCRIPT_LOAD:
        script = compile_and_cache_script(call, call->args[2]);
        if (script != NULL) reply_bulk_str(call->reply, script->sha);
        break;
    case COMMAND_SCRIPT_EXISTS: handle_script_exists(call); break;
    case COMMAND_SCRIPT_FLUSH: handle_script_flush(call); break;
    case COMMAND_FUNCTION_KILL:
    case COMMAND_SCRIPT_KILL:
        if (script_executions_kill(call->scripts, call->command->id == COMMAND_FUNCTION_KILL))
            reply_ok(call->reply);
        else
            eval_reply_error(call, ERROR_SCRIPT_IDLE);
        break;
    case COMMAND_SCRIPT_DEBUG: eval_reply_error(call, ERROR_SCRIPT_DEBUG); break;
    }
}

struct script_cache *command_new_script_cache(struct mem *mem)
{
    return script_cache_new(mem, script_install_globals);
}
