/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the `redis` table for scripts, including redis.call(), and math.random(). Also
 * installs the libraries `cjson`, `cmsgpack`, `struct` and `bit`. Work is counted in steps, and one
 * step is about one Lua instruction. */
#include <lauxlib.h>
#include <lua-bitop.h>
#include <math.h>

#include "base/coroutine.h"
#include "base/hash.h"
#include "data/caller.h"
#include "data/script/script.h"
#include "data/usage/usage.h"
#include "script/json.h"
#include "script/library.h"
#include "script/msgpack.h"
#include "script/struct.h"

enum {
    /* Lua instructions (steps) charged to the script's limit for each argument of
     * redis.call(). */
    ARG_STEPS = 30,
    /* Lua instructions (steps) charged to the script's limit for converting a non-integer
     * number to text. */
    FRACTION_STEPS = 100,
    KEYS_PER_STEP = 4,
    /* When a command removes many elements, the script's instruction limit is raised by this much
     * per element. */
    REMOVAL_STEPS = 100,
    REPLICATE_ALL = 3,
    LOG_LEVEL_WARNING = 3,
};

#define RUN_REGISTRY_KEY "run" /* Key in the Lua registry of the current struct script_run. */

void script_set_current_run(lua_State *L, struct script_run *r)
{
    lua_pushlightuserdata(L, r);
    lua_setfield(L, LUA_REGISTRYINDEX, RUN_REGISTRY_KEY);
}

struct script_run *script_current_run(lua_State *L)
{
    lua_getfield(L, LUA_REGISTRYINDEX, RUN_REGISTRY_KEY);
    struct script_run *r = lua_touserdata(L, -1);
    lua_pop(L, 1);
    return r;
}

static int push_single_field_table(lua_State *L, const char *field, const char *text)
{
    lua_createtable(L, 0, 1);
    lua_pushstring(L, text);
    lua_setfield(L, -2, field);
    return 1;
}

static int raise_error_table(lua_State *L, const char *text)
{
    push_single_field_table(L, "err", text);
    return lua_error(L);
}

/* ---- redis.call ---- */

/* Pushes a number as text with all the digits that it needs. Lua's own conversion would
 * keep only 14. */
static void push_number_text(lua_State *L, lua_Number n)
{
    char text[DOUBLE_TEXT_MAX];

    if (n != floor(n) || fabs(n) > 0x1p62) sandbox_charge_steps(L, FRACTION_STEPS);
    double_format(text, n == 0 ? 0 : n);
    lua_pushstring(L, text);
}

static void read_command_args(lua_State *L, struct bytes *args, int n)
{
    for (int i = 1; i <= n; i++) {
        size_t len;
        if (lua_type(L, i) == LUA_TNUMBER) {
            push_number_text(L, lua_tonumber(L, i));
            lua_replace(L, i);
        }
        args[i - 1].at = (const uint8_t *)lua_tolstring(L, i, &len);
        args[i - 1].len = len;
    }
}

static enum error_code check_lua_arg_types(lua_State *L, int n)
{
    for (int i = 1; i <= n; i++)
        if (!lua_isstring(L, i)) return ERROR_LUA_ARGS;
    return n == 0 ? ERROR_LUA_NO_ARGS : ERROR_NONE;
}

/* Returns whether an XREAD or XREADGROUP call has the BLOCK option. A group, consumer or
 * key named "block" does not count. */
static bool has_block_option(const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 1; i + 1 < n_args && !bytes_equal_nocase(args[i], "streams"); i++) {
        if (bytes_equal_nocase(args[i], "block")) return true;
        if (bytes_equal_nocase(args[i], "group")) i += 2;
    }
    return false;
}

static enum error_code check_command_allowed(const struct script_run *r, const struct command *c,
                                             const struct bytes *args, uint32_t n_args)
{
    if (c == NULL) return ERROR_LUA_UNKNOWN;
    if (!command_arity_ok(c, n_args)) return ERROR_LUA_ARITY;
    if (!(c->flags & (CF_SHARD | CF_KEYLESS)) && !script_is_key_listing_command(c))
        return ERROR_LUA_REFUSED;
    if (c->flags & (CF_SCRIPT | CF_LOCK)) return ERROR_LUA_REFUSED;
    if ((c->flags & CF_KEYLESS) && strcmp(c->group, "scripting") == 0) return ERROR_LUA_REFUSED;
    if (c->id == COMMAND_MIRROR_APPLY || c->id == COMMAND_MIRROR_WRITE ||
        c->id == COMMAND_MIRROR_STORE || c->id == COMMAND_MIRROR_FENCE)
        return ERROR_LUA_REFUSED;
    const bool publishes = c->id == COMMAND_PUBLISH || c->id == COMMAND_SPUBLISH;
    if (r->is_read_only && ((c->flags & CF_WRITE) || publishes)) return ERROR_LUA_READS_ONLY;
    /* The script is not read-only, so `may_write` can be false only because the keyspace is a
     * mirror. */
    if (!r->call->may_write && (c->flags & CF_WRITE)) return ERROR_MIRROR;
    if (r->call->full_error != ERROR_NONE && command_may_add_data(c, args, n_args))
        return r->call->full_error;
    if ((c->id == COMMAND_XREAD || c->id == COMMAND_XREADGROUP) && has_block_option(args, n_args))
        return ERROR_LUA_BLOCK;
    return ERROR_NONE;
}

static bool is_declared_key(lua_State *L, struct script_run *r, struct bytes key)
{
    /* Start the search at the entry of KEYS that matched last, because scripts usually
     * access their keys in order. */
    uint32_t i = 0, at = r->last_key;

    while (i < r->n_keys && !bytes_equal(r->keys[at], key))
        at = (r->last_key + ++i) % r->n_keys;
    sandbox_charge_steps(L, i / KEYS_PER_STEP);
    r->last_key = at;
    return i < r->n_keys;
}

/* Records a key that a resharding could separate from the script's declared keys. */
static void record_undeclared_key(struct script_run *r, struct bytes key)
{
    const struct usage_table *table = r->usage.scope.table;

    if (table == NULL || table->on_undeclared_key == NULL) return;
    const enum undeclared_slot slot = (int32_t)key_slot(key) == r->usage.slot ? UNDECLARED_SAME_SLOT
                                      : r->usage.has_left_slot ? UNDECLARED_OTHER_SLOT
                                                               : UNDECLARED_FIRST_OTHER_SLOT;
    table->on_undeclared_key(table->ctx, r->usage.scope.group,
                             r->n_keys > 0 ? r->keys[0] : BYTES_OF(""), key, slot);
    if (slot != UNDECLARED_FIRST_OTHER_SLOT) return;
    r->usage.has_left_slot = true;
    usage_record(&r->usage.scope, r->call->command->id, USAGE_SEVERAL_SLOTS);
}

/* Stops the script if the command uses a key that the script may not access. Keys in the
 * script's KEYS table are skipped, because they were checked before the script began. */
static void check_undeclared_keys(lua_State *L, struct script_run *r, const struct command *c,
                                  const struct bytes *args, uint32_t n_args)
{
    const struct view *view = r->call->view;
    uint32_t at = 0;

    while ((at = command_next_key(c, at, args, n_args)) != 0) {
        if (is_declared_key(L, r, args[at])) continue;
        r->abort_error = view->check_undeclared_key(view->ctx, args[at],
                                                    (c->flags & CF_WRITE) != 0);
        if (r->abort_error != ERROR_NONE)
            sandbox_abort_script(L, lua_pushfstring(L, "'%s'", (const char *)args[at].at));
        record_undeclared_key(r, args[at]);
    }
}

void script_begin_usage(struct script_run *r)
{
    const struct command_call *script = r->call;

    if (script->usage == NULL) return;
    r->usage.scope = *script->usage;
    r->usage.scope.script = r->name;
    r->usage.slot = r->n_keys > 0 ? -1 : SLOTS;
    r->usage.has_left_slot = usage_leaves_slot(script->command, script->args, script->n_args,
                                               &r->usage.slot);
    if (r->usage.has_left_slot)
        usage_record(&r->usage.scope, script->command->id, USAGE_SEVERAL_SLOTS);
}

/* Records, once for each run, that the script writes. */
static void record_script_usage(struct script_run *r, const struct command_call *call)
{
    const struct command_call *script = r->call;

    if (r->usage.has_written || (call->command->flags & CF_WRITE) == 0) return;
    r->usage.has_written = true;
    usage_record(call->usage, script->command->id, USAGE_SCRIPT_WRITES);
}

void script_run_command(const struct command_call *call)
{
    command_run(call);
    coroutine_charge(call->scripts->mem, 0); /* Repeats an exit that command_run() has caught. */
}

/* Evaluates a command for the script. Returns the command's cost, including its writes,
 * as the number of Lua instructions (steps) to charge to the script's limit. */
static size_t run_command_for_script(lua_State *L, struct script_run *r, const struct command *c,
                                     const struct bytes *args, uint32_t n_args)
{
    struct reply reply = {&r->last_reply, r->resp};
    struct command_call call = *r->call;
    uint64_t work_bytes = 0, removed = 0;

    call.command = c;
    call.args = args;
    call.n_args = n_args;
    call.reply = &reply;
    call.external = NULL;
    if (call.outbox != NULL && call.outbox->messages == NULL) call.outbox = NULL;
    call.work_bytes = &work_bytes;
    call.n_removed = &removed;
    call.usage = &r->usage.scope;
    record_script_usage(r, &call);
    /* Lower the reply limit from REPLY_BYTES_MAX to SCRIPT_BYTES_MAX, because the script
     * could not hold a longer reply. The reply's size is measured from `reply_start`, so a
     * negative (wrapped) start uses up the difference. */
    call.reply_start = SCRIPT_BYTES_MAX - REPLY_BYTES_MAX;
    if (script_is_key_listing_command(c))
        script_list_keys(L, r, &call);
    else
        script_run_command(&call);
    /* Extend the script's limits for each removed element. Otherwise a script could never trim a
     * collection that has grown too large. Each element can be removed only once, so the extra time
     * is limited. */
    if (UNLIKELY(removed > 0))
        sandbox_extend_limits(L, removed * REMOVAL_STEPS,
                              removed * REMOVAL_STEPS * SCRIPT_NS_PER_STEP);
    return ARG_STEPS * n_args + (r->last_reply.len + work_bytes) / SCRIPT_BYTES_PER_STEP +
           (c->id == COMMAND_RANDOMKEY ? call.scan_keys_max : 0);
}

uint64_t script_output_bytes(const struct command_call *call)
{
    const struct view *view = call->view;
    const struct buf *messages = call->outbox != NULL ? call->outbox->messages : NULL;

    return (view->entry_bytes != NULL ? view->entry_bytes(view->ctx) : 0) +
           (messages != NULL ? messages->len : 0);
}

static void feed_monitors(const struct script_run *r, const struct bytes *args, uint32_t n_args)
{
    const struct script_cache *s = r->call->scripts;
    const struct view *view = r->call->view;

    if (s->monitor == NULL) return;
    s->monitor(s->ctx, view->database != NULL ? view->database(view->ctx) : 0, args, n_args);
}

static void enforce_script_limits(lua_State *L, const struct script_run *r)
{
    sandbox_enforce_time_limit(L);
    if (script_output_bytes(r->call) > r->output_before + SCRIPT_OUTPUT_MAX)
        sandbox_abort_script(L, "a script may write and publish at most 128 MB; split the work");
}

/* Returns whether the script's user may not execute the command. In that case writes the
 * error to r->last_reply. */
static bool is_denied_by_acl(struct script_run *r, const struct command *c,
                             const struct bytes *args, uint32_t n_args)
{
    const struct caller_permissions *caller = r->call->caller;

    if (LIKELY(caller == NULL)) return false;
    struct buf why = eval_scratch_buf(r->call);
    const bool denied = !caller->may_run(caller, c, args, n_args, &why);
    if (denied)
        reply_errorf(&(struct reply){&r->last_reply, 2}, "ERR ACL failure in script: %.*s",
                     BYTES_ARGS(why));
    buf_free(&why);
    return denied;
}

/* Stops the script if the reply to its last command is an error that aborts the request. pcall
 * cannot catch such an error, because a script that was written for Redis does not expect it. */
static void stop_if_command_was_refused(lua_State *L, struct script_run *r)
{
    const enum error_code error = error_find_aborting(buf_bytes(&r->last_reply));

    if (LIKELY(error == ERROR_NONE)) return;
    if (error == ERROR_REPLY_LONG || error == ERROR_VGET_LONG) {
        r->last_reply.len = 0;
        reply_error(&(struct reply){&r->last_reply, 2},
                    error_by_code(ERROR_SCRIPT_REPLY_LONG)->text);
    }
    r->is_refused = true;
    sandbox_abort_script(L, "a command was refused");
}

/* Executes the command whose arguments are on the Lua stack, and leaves the reply in
 * r->last_reply. */
static void call_command_from_lua(lua_State *L, struct script_run *r)
{
    const int n = lua_gettop(L);
    const struct command *container, *c = NULL;
    struct bytes *args = lua_newuserdata(L, (size_t)n * sizeof *args);
    enum error_code error = check_lua_arg_types(L, n);

    r->last_reply.len = 0;
    if (error == ERROR_NONE) {
        read_command_args(L, args, n);
        c = command_find(args, (uint32_t)n, &container);
        error = check_command_allowed(r, c, args, (uint32_t)n);
    }
    /* As in Redis, a missing permission takes precedence over all errors except those of
     * a command that no script can execute. */
    if (c != NULL && error != ERROR_LUA_ARITY && error != ERROR_LUA_REFUSED &&
        is_denied_by_acl(r, c, args, (uint32_t)n))
        return;
    if (error != ERROR_NONE && error == r->call->full_error &&
        (eval_retry_when_memory_frees(r->call, true) || r->stops_if_full)) {
        r->abort_error = error;
        sandbox_abort_script(L, "the script is undone");
    }
    if (error != ERROR_NONE) {
        struct reply reply = {&r->last_reply, 2};
        if (error == ERROR_LUA_BLOCK)
            reply_errorf(&reply, error_by_code(error)->text, BYTES_ARGS(args[0]));
        else
            reply_error(&reply, error_by_code(error)->text);
        return;
    }
    check_undeclared_keys(L, r, c, args, (uint32_t)n);
    feed_monitors(r, args, (uint32_t)n);
    sandbox_charge_steps(L, run_command_for_script(L, r, c, args, (uint32_t)n));
    stop_if_command_was_refused(L, r);
    if (*r->call->aborted) sandbox_abort_script(L, "a command must wait for a key or for memory");
    enforce_script_limits(L, r);
}

static int redis_pcall(lua_State *L)
{
    struct script_run *r = script_current_run(L);

    call_command_from_lua(L, r);
    lua_settop(L, 0); /* Free the stack for the reply; the arguments may fill it. */
    script_push_reply(L, buf_bytes(&r->last_reply));
    return 1;
}

static int redis_call(lua_State *L)
{
    redis_pcall(L);
    return script_current_run(L)->last_reply.at[0] == '-' ? lua_error(L) : 1;
}

/* ---- Other functions of the `redis` table ---- */

static bool has_single_string_arg(lua_State *L)
{
    return lua_gettop(L) == 1 && lua_type(L, 1) == LUA_TSTRING;
}

#define WRONG_ARGS "ERR wrong number or type of arguments"

/* Implements redis.error_reply(). A single-word message gets the prefix ERR. */
static int redis_error_reply(lua_State *L)
{
    if (!has_single_string_arg(L)) return push_single_field_table(L, "err", WRONG_ARGS);
    const char *text = lua_tostring(L, 1);
    text += *text == '-';
    if (strchr(text, ' ') == NULL) text = lua_pushfstring(L, "ERR %s", text);
    return push_single_field_table(L, "err", text);
}

static int redis_status_reply(lua_State *L)
{
    if (!has_single_string_arg(L)) return push_single_field_table(L, "err", WRONG_ARGS);
    return push_single_field_table(L, "ok", lua_tostring(L, 1));
}

static int redis_sha1hex(lua_State *L)
{
    char sha[SCRIPT_SHA_LEN + 1];
    size_t len;

    if (lua_gettop(L) != 1) return raise_error_table(L, "ERR wrong number of arguments");
    const char *text = lua_tolstring(L, 1, &len);
    sandbox_charge_steps(L, len / SCRIPT_BYTES_PER_STEP);
    script_sha((struct bytes){(const uint8_t *)text, text != NULL ? len : 0}, sha);
    lua_pushstring(L, sha);
    return 1;
}

/* Implements redis.acl_check_cmd(), which returns whether the script's user may execute a
 * command. */
static int redis_acl_check_cmd(lua_State *L)
{
    const struct caller_permissions *caller = script_current_run(L)->call->caller;
    const int n = lua_gettop(L);
    const struct command *container;
    const enum error_code error = check_lua_arg_types(L, n);

    if (error != ERROR_NONE) return raise_error_table(L, error_by_code(error)->text);
    struct bytes *args = lua_newuserdata(L, (size_t)n * sizeof *args);
    read_command_args(L, args, n);
    const struct command *c = command_find(args, (uint32_t)n, &container);
    if (c == NULL)
        return raise_error_table(L, "ERR Invalid command passed to redis.acl_check_cmd()");
    if (!command_arity_ok(c, (uint32_t)n))
        return raise_error_table(L, "ERR Wrong number of args for redis.acl_check_cmd()");
    sandbox_charge_steps(L, ARG_STEPS * (size_t)n);
    lua_pushboolean(L, caller == NULL || caller->may_run(caller, c, args, (uint32_t)n, NULL));
    sandbox_enforce_time_limit(L);
    return 1;
}

static int redis_log(lua_State *L)
{
    const struct script_cache *scripts = script_current_run(L)->call->scripts;
    const int n = lua_gettop(L);
    size_t len;

    if (n < 2) return raise_error_table(L, "ERR redis.log() requires two arguments or more.");
    if (!lua_isnumber(L, 1))
        return raise_error_table(L, "ERR First argument must be a number (log level).");
    const lua_Integer level = lua_tointeger(L, 1);
    if (level < 0 || level > LOG_LEVEL_WARNING)
        return raise_error_table(L, "ERR Invalid debug level.");
    lua_pushliteral(L, "");
    for (int i = 2; i <= n; i++) {
        if (!lua_isstring(L, i)) continue;
        lua_pushstring(L, i > 2 ? " " : "");
        lua_pushvalue(L, i);
        lua_concat(L, 3);
    }
    const char *text = lua_tolstring(L, -1, &len);
    if (scripts->log != NULL)
        scripts->log(scripts->ctx, (int)level, (struct bytes){(const uint8_t *)text, len});
    return 0;
}

static int redis_setresp(lua_State *L)
{
    const lua_Integer version = lua_tointeger(L, 1);

    if (lua_gettop(L) != 1)
        return raise_error_table(L, "ERR redis.setresp() requires one argument.");
    if (version != 2 && version != 3)
        return raise_error_table(L, "ERR RESP version must be 2 or 3.");
    script_current_run(L)->resp = (uint8_t)version;
    return 0;
}

/* redis.replicate_commands() and redis.set_repl() do nothing, because a script's effects
 * are always replicated. */
static int redis_replicate_commands(lua_State *L)
{
    lua_pushboolean(L, true);
    return 1;
}

static int redis_set_repl(lua_State *L)
{
    const lua_Integer flags = lua_tointeger(L, 1);

    if (lua_gettop(L) != 1)
        return raise_error_table(L, "ERR redis.set_repl() requires one argument.");
    if (flags < 0 || flags > REPLICATE_ALL)
        return raise_error_table(L, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, "
                                    "REPL_ALL or REPL_NONE.");
    return 0;
}

/* ---- math.random(), with the drand48() generator that Redis uses ---- */

static int math_random(lua_State *L)
{
    const uint64_t factor = 0x5deece66d, mask = (UINT64_C(1) << 48) - 1;
    struct script_run *r = script_current_run(L);
    const int n = lua_gettop(L);

    r->random_state = (r->random_state * factor + 0xb) & mask;
    const lua_Number fraction = (lua_Number)((r->random_state >> 17) % INT32_MAX) / INT32_MAX;
    if (n == 0) {
        lua_pushnumber(L, fraction);
        return 1;
    }
    if (n > 2) return luaL_error(L, "wrong number of arguments");
    const lua_Number min = n == 2 ? luaL_checknumber(L, 1) : 1;
    const lua_Number max = luaL_checknumber(L, n);
    luaL_argcheck(L, min <= max, n, "interval is empty");
    lua_pushnumber(L, floor(fraction * (max - min + 1)) + min);
    return 1;
}

static int math_randomseed(lua_State *L)
{
    const uint32_t seed = (uint32_t)luaL_checkinteger(L, 1);

    script_current_run(L)->random_state = (uint64_t)seed << 16 | 0x330e;
    return 0;
}

/* ---- The `bit` library ---- */

/* Wraps the library's bit.tohex() (the upvalue) and clamps the width. The original
 * overflows its buffer if the width is -2^31. */
static int bit_tohex(lua_State *L)
{
    enum { WIDTH_MAX = 8 };
    const lua_Number width = lua_tonumber(L, 2);

    if (!(fabs(width) <= WIDTH_MAX)) {
        lua_pushinteger(L, width < 0 ? -WIDTH_MAX : WIDTH_MAX);
        lua_replace(L, 2);
    }
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

static void bit_open(lua_State *L)
{
    lua_pushcfunction(L, luaopen_bit);
    lua_call(L, 0, 1);
    lua_getfield(L, -1, "tohex");
    lua_pushcclosure(L, bit_tohex, 1);
    lua_setfield(L, -2, "tohex");
}

/* ---- Globals ---- */

static int on_unknown_global(lua_State *L)
{
    lua_settop(L, 2);
    return luaL_error(L, "Script attempted to access nonexistent global variable '%s'",
                      lua_isstring(L, 2) ? lua_tostring(L, 2) : luaL_typename(L, 2));
}

static int on_new_global(lua_State *L)
{
    return luaL_error(L, "Attempt to modify a readonly table");
}

/* Implements pcall(). As in Redis, an error of the form {err = text} is returned as just
 * the text. */
static int pcall_with_error_text(lua_State *L)
{
    const int n = sandbox_pcall(L);

    if (lua_toboolean(L, 1) || !lua_istable(L, 2)) return n;
    lua_getfield(L, 2, "err");
    if (lua_isstring(L, 3))
        lua_replace(L, 2);
    else
        lua_pop(L, 1);
    return n;
}

static const luaL_Reg redis_functions[] = {
    {"call", redis_call},
    {"pcall", redis_pcall},
    {"error_reply", redis_error_reply},
    {"status_reply", redis_status_reply},
    {"sha1hex", redis_sha1hex},
    {"acl_check_cmd", redis_acl_check_cmd},
    {"log", redis_log},
    {"setresp", redis_setresp},
    {"replicate_commands", redis_replicate_commands},
    {"set_repl", redis_set_repl},
    {NULL, NULL},
};
static const struct {
    const char *name;
    int value;
} constants[] = {
    {"LOG_DEBUG", 0},
    {"LOG_VERBOSE", 1},
    {"LOG_NOTICE", 2},
    {"LOG_WARNING", LOG_LEVEL_WARNING},
    {"REPL_NONE", 0},
    {"REPL_AOF", 1},
    {"REPL_SLAVE", 2},
    {"REPL_REPLICA", 2},
    {"REPL_ALL", REPLICATE_ALL},
    {"REDIS_VERSION_NUM", REDIS_VERSION_NUMBER},
    {"VALKEY_VERSION_NUM", REDIS_VERSION_NUMBER},
};
static const luaL_Reg random_functions[] = {
    {"random", math_random},
    {"randomseed", math_randomseed},
    {NULL, NULL},
};
static const luaL_Reg globals_metamethods[] = {
    {"__index", on_unknown_global},
    {"__newindex", on_new_global},
    {NULL, NULL},
};

int script_install_globals(lua_State *L)
{
    library_open_nondeterministic(L);
    cjson_open(L);
    msgpack_open(L);
    struct_open(L);
    bit_open(L);
    lua_settop(L, 0);

    lua_newtable(L);
    luaL_register(L, NULL, redis_functions);
    for (size_t i = 0; i < sizeof constants / sizeof *constants; i++) {
        lua_pushinteger(L, constants[i].value);
        lua_setfield(L, 1, constants[i].name);
    }
    lua_pushliteral(L, REDIS_VERSION);
    lua_setfield(L, 1, "REDIS_VERSION");
    lua_pushliteral(L, REDIS_VERSION);
    lua_setfield(L, 1, "VALKEY_VERSION");
    lua_pushliteral(L, "sennit");
    lua_setfield(L, 1, "SERVER_NAME");
    lua_pushvalue(L, 1);
    lua_setglobal(L, "server"); /* Valkey's name for the same table. */
    lua_setglobal(L, "redis");
    lua_getglobal(L, "math");
    luaL_register(L, NULL, random_functions);

    lua_pushcfunction(L, pcall_with_error_text);
    lua_setglobal(L, "pcall");
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    lua_newtable(L);
    luaL_register(L, NULL, globals_metamethods);
    lua_setmetatable(L, -2);
    return 0;
}
