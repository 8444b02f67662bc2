/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a library by running its code once in a Lua sandbox. As in Redis, the code sees only a
 * reduced `redis` table while it loads. The code can use neither keys nor random numbers, so it
 * registers the same functions on every server. */
#include <lauxlib.h>

#include "data/script/function.h"
#include "data/script/script.h"

enum {
    LOAD_STEPS_MAX = 100 * 1000,
    /* The instruction limit for loading a library that the cluster has already accepted.
     * The limit is higher than for a new library, because an older sennit version that
     * counted fewer steps for the same code may have accepted it. */
    STORED_STEPS_MAX = 100 * LOAD_STEPS_MAX,
    LOAD_BYTES_MAX = 1 << 20,
};

/* Key in the Lua registry of the table that maps name hashes to functions. */
#define CALLBACKS_REGISTRY_KEY "callbacks"
/* Key in the Lua registry of struct library_load, which is set while a library's code runs. */
#define LOADING_REGISTRY_KEY "loading"
#define BAD_NAME                                                                                   \
    "Library names can only contain letters, numbers, or underscores(_) and must be at "           \
    "least one character long"

struct library_load {
    /* A script state for the library's code, needed because that code may call
     * redis.log(). */
    struct script_run run;
    /* The library's stored form. Each function that the code registers is appended
     * here. */
    struct buf *record;
    uint32_t n_functions;
};

static const char *function_name_error(struct bytes name)
{
    static_assert(FUNCTION_NAME_MAX == 128, "the error text states this limit");
    if (name.len > FUNCTION_NAME_MAX) return "name too long: at most 128 bytes";
    return function_name_is_valid(name) ? NULL : BAD_NAME;
}

static void push_callback_table_and_key(lua_State *L, struct bytes name)
{
    const uint64_t hash = function_name_hash(name);

    lua_getfield(L, LUA_REGISTRYINDEX, CALLBACKS_REGISTRY_KEY);
    lua_pushlstring(L, (const char *)&hash, sizeof hash);
}

void function_push_callback(lua_State *L, struct bytes name)
{
    push_callback_table_and_key(L, name);
    lua_rawget(L, -2);
    lua_remove(L, -2);
}

/* ---- redis.register_function ---- */

/* Stack indexes. The callback has the same index for positional and named arguments. The name and
 * the description stay on the stack, because a string that was converted from a number has no other
 * reference. */
enum { CALLBACK_INDEX = 2, NAME_INDEX, DESCRIPTION_INDEX, KEY_INDEX };

static int raise_lua_error(lua_State *L, const char *why)
{
    lua_pushstring(L, why);
    return lua_error(L);
}

static void require_or_raise(lua_State *L, bool holds, const char *why)
{
    if (!holds) raise_lua_error(L, why);
}

/* Returns the string at stack index `at`, or raises the error `why`. The bytes are
 * valid while the string is on the stack. */
static struct bytes check_string_arg(lua_State *L, int at, const char *why)
{
    struct bytes b;

    b.at = (const uint8_t *)lua_tolstring(L, at, &b.len);
    require_or_raise(L, b.at != NULL, why);
    return b;
}

static uint8_t parse_function_flags(lua_State *L)
{
    uint8_t flags = 0;

    require_or_raise(L, lua_istable(L, -1),
                     "flags argument to redis.register_function must be a table representing "
                     "function flags");
    const size_t n = lua_objlen(L, -1);
    sandbox_charge_steps(L, n);
    for (size_t i = 1; i <= n; i++) {
        lua_rawgeti(L, -1, (int)i);
        const uint8_t flag = script_flag_from_name(check_string_arg(L, -1, "unknown flag given"));
        require_or_raise(L, flag != 0, "unknown flag given");
        flags |= flag;
        lua_pop(L, 1);
    }
    return flags;
}

#define REGISTER_ERROR_SUFFIX " given to redis.register_function"

static void parse_named_arguments(lua_State *L, struct library_function *f)
{
    require_or_raise(L, lua_istable(L, 1),
                     "calling redis.register_function with a single argument is only applicable "
                     "to Lua table (representing named arguments).");
    lua_settop(L, KEY_INDEX - 1);
    sandbox_charge_traversal(L, 1);
    for (lua_pushnil(L); lua_next(L, 1) != 0; lua_settop(L, KEY_INDEX)) {
        const struct bytes key = check_string_arg(
            L, -2, "named argument key" REGISTER_ERROR_SUFFIX " is not a string");
        if (bytes_equal_nocase(key, "function_name")) {
            f->name = check_string_arg(
                L, -1, "function_name argument" REGISTER_ERROR_SUFFIX " must be a string");
            lua_replace(L, NAME_INDEX);
        } else if (bytes_equal_nocase(key, "description")) {
            f->description = check_string_arg(
                L, -1, "description argument" REGISTER_ERROR_SUFFIX " must be a string");
            lua_replace(L, DESCRIPTION_INDEX);
        } else if (bytes_equal_nocase(key, "flags")) {
            f->flags = parse_function_flags(L);
        } else {
            require_or_raise(L, bytes_equal_nocase(key, "callback"),
                             "unknown argument" REGISTER_ERROR_SUFFIX);
            require_or_raise(L, lua_isfunction(L, -1),
                             "callback argument" REGISTER_ERROR_SUFFIX " must be a function");
            lua_replace(L, CALLBACK_INDEX);
        }
    }
    require_or_raise(L, f->name.at != NULL,
                     "redis.register_function must get a function name argument");
    require_or_raise(L, !lua_isnil(L, CALLBACK_INDEX),
                     "redis.register_function must get a callback argument");
}

static int redis_register_function(lua_State *L)
{
    const int n = lua_gettop(L);
    struct library_function f = {0};

    lua_getfield(L, LUA_REGISTRYINDEX, LOADING_REGISTRY_KEY);
    struct library_load *l = lua_touserdata(L, -1);
    lua_pop(L, 1);
    if (l == NULL)
        return raise_lua_error(
            L, "redis.register_function can only be called on FUNCTION LOAD command");
    require_or_raise(L, n == 1 || n == 2, "wrong number of arguments to redis.register_function");
    if (n == 1)
        parse_named_arguments(L, &f);
    else
        f.name = check_string_arg(L, 1,
                                  "first argument to redis.register_function must be a string");
    require_or_raise(L, lua_isfunction(L, CALLBACK_INDEX),
                     "second argument to redis.register_function must be a function");
    const char *name_error = function_name_error(f.name);
    require_or_raise(L, name_error == NULL, name_error);
    function_push_callback(L, f.name);
    require_or_raise(L, lua_isnil(L, -1), "Function already exists in the library");
    function_encode(l->record, &f);
    if (++l->n_functions > LIBRARY_FUNCTIONS_MAX || l->record->len > LIBRARY_BYTES_MAX)
        return luaL_error(L, "library too large: at most %d functions and %d bytes; split it",
                          LIBRARY_FUNCTIONS_MAX, LIBRARY_BYTES_MAX);
    push_callback_table_and_key(L, f.name);
    lua_pushvalue(L, CALLBACK_INDEX);
    lua_rawset(L, -3);
    return 0;
}

/* ---- Running the code ---- */

/* Pushes an empty table that, like the globals, raises an error when code reads an
 * unknown name or adds a new one. */
static void push_strict_table(lua_State *L)
{
    lua_newtable(L);
    lua_getmetatable(L, LUA_GLOBALSINDEX);
    lua_setmetatable(L, -2);
}

static void push_load_globals(lua_State *L)
{
    static const char *const shared[] = {"log",
                                         "LOG_DEBUG",
                                         "LOG_VERBOSE",
                                         "LOG_NOTICE",
                                         "LOG_WARNING",
                                         "REDIS_VERSION",
                                         "REDIS_VERSION_NUM",
                                         "SERVER_NAME",
                                         "VALKEY_VERSION",
                                         "VALKEY_VERSION_NUM"};

    push_strict_table(L);
    lua_pushliteral(L, "redis");
    push_strict_table(L);
    lua_getglobal(L, "redis");
    for (size_t i = 0; i < sizeof shared / sizeof *shared; i++) {
        lua_pushstring(L, shared[i]);
        lua_getfield(L, -2, shared[i]);
        lua_rawset(L, -4);
    }
    lua_pop(L, 1);
    lua_pushliteral(L, "register_function");
    lua_pushcfunction(L, redis_register_function);
    lua_rawset(L, -3);
    lua_pushliteral(L, "server");
    lua_pushvalue(L, -2);
    lua_rawset(L, -5);
    lua_rawset(L, -3);
}

static int run_library_code(lua_State *L)
{
    struct library_load *l = lua_touserdata(L, 1);

    script_set_current_run(L, &l->run);
    lua_setfield(L, LUA_REGISTRYINDEX, LOADING_REGISTRY_KEY);
    lua_newtable(L);
    lua_setfield(L, LUA_REGISTRYINDEX, CALLBACKS_REGISTRY_KEY);
    push_load_globals(L);
    lua_getfield(L, LUA_REGISTRYINDEX, FUNCTION_CHUNK_NAME);
    lua_pushvalue(L, 1);
    lua_setfenv(L, -2);
    lua_call(L, 0, 0);
    lua_pushnil(L);
    lua_setfield(L, LUA_REGISTRYINDEX, LOADING_REGISTRY_KEY);

    /* While a library loads, its code sees only a reduced set of globals, and the
     * functions that it registers keep that environment. Copy the real globals into that
     * environment, so that the functions get the full API when they are called. */
    for (lua_pushnil(L); lua_next(L, LUA_GLOBALSINDEX) != 0;) {
        lua_pushvalue(L, -2);
        lua_insert(L, -2);
        lua_rawset(L, 1);
    }
    return 0;
}

static struct sandbox *load_code_in_new_sandbox(struct script_cache *s, struct bytes code,
                                                struct sandbox_limits limits, struct buf *record,
                                                struct buf *why)
{
    const struct command_call call = {.scripts = s};
    struct library_load l = {.run = {.call = &call}, .record = record};
    struct sandbox *sandbox = sandbox_new(s->mem, false);
    struct buf error = buf_new(s->mem);
    const char *failure = NULL;

    sandbox_add_globals(sandbox, s->add_globals);
    if (!sandbox_compile(sandbox, FUNCTION_CHUNK_NAME, shebang_skip(code), &error))
        failure = "Error compiling function: ";
    else if (!sandbox_run_and_save(sandbox, limits, run_library_code, &l, &error))
        failure = "Error registering functions: ERR ";
    else if (l.n_functions == 0)
        failure = "No functions registered";
    if (failure != NULL) {
        buf_putf(why, "%s", failure);
        buf_put(why, error.at, error.len);
        sandbox_free(sandbox);
    }
    buf_free(&error);
    return failure == NULL ? sandbox : NULL;
}

struct sandbox *function_library_sandbox(struct script_cache *s, struct function_library *library,
                                         struct buf *why)
{
    const struct sandbox_limits limits = {STORED_STEPS_MAX, LOAD_BYTES_MAX, LOAD_BYTES_MAX};
    struct buf unused = buf_new(s->mem);

    if (library->sandbox == NULL || sandbox_is_borrowed(library->sandbox)) {
        sandbox_free(library->sandbox);
        library->sandbox = load_code_in_new_sandbox(s, library->code, limits, &unused, why);
    }
    buf_free(&unused);
    return library->sandbox;
}

/* ---- Adding a library to a set ---- */

bool function_check_library_limits(uint32_t libraries, size_t bytes, struct buf *why)
{
    if (libraries <= LIBRARIES_MAX && bytes <= LIBRARIES_BYTES_MAX) return true;
    buf_putf(why,
             "too many libraries: at most %d, with at most %d bytes in total; remove "
             "one with FUNCTION DELETE",
             LIBRARIES_MAX, LIBRARIES_BYTES_MAX);
    return false;
}

static bool parse_unused_library_name(struct bytes code, const struct library_set *set,
                                      struct bytes *name, struct buf *why)
{
    if (code.len > LIBRARY_BYTES_MAX) {
        buf_putf(why, "library too large: at most %d bytes; split it", LIBRARY_BYTES_MAX);
        return false;
    }
    if (!shebang_parse_library_name(code, name, why)) return false;
    if (function_name_error(*name) != NULL)
        buf_putf(why, "%s", function_name_error(*name));
    else if (library_set_find(set, *name) != NULL)
        buf_putf(why, "Library '%.*s' already exists", (int)name->len, (const char *)name->at);
    else
        return true;
    return false;
}

bool function_names_are_unused(struct cursor functions, const struct library_set *set,
                               struct buf *why)
{
    struct library_function f, other;

    while (function_decode_next(&functions, &f)) {
        if (!library_set_find_function(set, f.name, &other)) continue;
        buf_putf(why, "Function %.*s already exists", BYTES_ARGS(other.name));
        return false;
    }
    return true;
}

bool function_load_library(struct script_cache *s, struct bytes code, struct library_set *set,
                           struct buf *why)
{
    const struct sandbox_limits limits = {LOAD_STEPS_MAX, LOAD_BYTES_MAX,
                                          s->loads_without_collection ? 0 : LOAD_BYTES_MAX};
    struct buf record = buf_new(s->mem);
    struct bytes name;

    if (!parse_unused_library_name(code, set, &name, why)) return false;
    library_encode_header(&record, name, code);
    const size_t head = record.len;
    struct sandbox *sandbox = load_code_in_new_sandbox(s, code, limits, &record, why);
    const struct cursor functions = {record.at + head, record.at + record.len};
    const bool ok = sandbox != NULL && function_names_are_unused(functions, set, why) &&
                    function_check_library_limits(set->n + 1, set->bytes + record.len, why);
    if (ok) check(library_set_put(set, buf_bytes(&record)));
    sandbox_free(sandbox);
    buf_free(&record);
    return ok;
}
