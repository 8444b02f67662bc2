/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a library by running its code once in a Lua sandbox. As in Redis, the code sees
 * only a reduced `redis` table while it loads. The code can use neither keys nor random
 * numbers, so it registers the same functions on every server. */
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
#define CALLBACKS "callbacks"
/* Key in the Lua registry of struct loading, which is set while a library's code runs. */
#define LOADING "loading"
#define BAD_NAME                                                                                   \
    "Library names can only contain letters, numbers, or underscores(_) and must be at "           \
    "least one character long"

struct loading {
    /* A script state for the library's code, needed because that code may call
     * redis.log(). */
    struct script_run run;
    /* The library's stored form. Each function that the code registers is appended
     * here. */
    struct buf *record;
    uint32_t n;
};

static const char *name_refusal(struct bytes name)
{
    static_assert(FUNCTION_NAME_MAX == 128, "the error text states this limit");
    if (name.len > FUNCTION_NAME_MAX) return "name too long: at most 128 bytes";
    return function_name_good(name) ? NULL : BAD_NAME;
}

static void push_place(lua_State *L, struct bytes name)
{
    const uint64_t hash = function_name_hash(name);

    lua_getfield(L, LUA_REGISTRYINDEX, CALLBACKS);
    lua_pushlstring(L, (const char *)&hash, sizeof hash);
}

void function_push(lua_State *L, struct bytes name)
{
    push_place(L, name);
    lua_rawget(L, -2);
    lua_remove(L, -2);
}

/* ---- redis.register_function ---- */

/* Stack index of the callback, for both positional and named arguments. */
enum { CALLBACK = 2 };

static int refuse(lua_State *L, const char *why)
{
    lua_pushstring(L, why);
    return lua_error(L);
}

static void require(lua_State *L, bool holds, const char *why)
{
    if (!holds) refuse(L, why);
}

/* Returns the string at stack index `at`, or raises the error `why`. The bytes stay
 * valid, because the sandbox does not collect garbage. */
static struct bytes string_at(lua_State *L, int at, const char *why)
{
    struct bytes b;

    b.at = (const uint8_t *)lua_tolstring(L, at, &b.len);
    require(L, b.at != NULL, why);
    return b;
}

static uint8_t take_flags(lua_State *L)
{
    uint8_t flags = 0;

    require(L, lua_istable(L, -1),
            "flags argument to redis.register_function must be a table representing "
            "function flags");
    const size_t n = lua_objlen(L, -1);
    sandbox_count(L, n);
    for (size_t i = 1; i <= n; i++) {
        lua_rawgeti(L, -1, (int)i);
        const uint8_t flag = script_flag_named(string_at(L, -1, "unknown flag given"));
        require(L, flag != 0, "unknown flag given");
        flags |= flag;
        lua_pop(L, 1);
    }
    return flags;
}

#define GIVEN " given to redis.register_function"

static void take_named(lua_State *L, struct function *f)
{
    require(L, lua_istable(L, 1),
            "calling redis.register_function with a single argument is only applicable "
            "to Lua table (representing named arguments).");
    lua_settop(L, CALLBACK);
    sandbox_count_walk(L, 1);
    for (lua_pushnil(L); lua_next(L, 1) != 0; lua_settop(L, CALLBACK + 1)) {
        const struct bytes key = string_at(L, -2, "named argument key" GIVEN " is not a string");
        if (bytes_equal_nocase(key, "function_name")) {
            f->name = string_at(L, -1, "function_name argument" GIVEN " must be a string");
        } else if (bytes_equal_nocase(key, "description")) {
            f->description = string_at(L, -1, "description argument" GIVEN " must be a string");
        } else if (bytes_equal_nocase(key, "flags")) {
            f->flags = take_flags(L);
        } else {
            require(L, bytes_equal_nocase(key, "callback"), "unknown argument" GIVEN);
            require(L, lua_isfunction(L, -1), "callback argument" GIVEN " must be a function");
            lua_replace(L, CALLBACK);
        }
    }
    require(L, f->name.at != NULL, "redis.register_function must get a function name argument");
    require(L, !lua_isnil(L, CALLBACK), "redis.register_function must get a callback argument");
}

static int register_function(lua_State *L)
{
    const int n = lua_gettop(L);
    struct function f = {0};

    lua_getfield(L, LUA_REGISTRYINDEX, LOADING);
    struct loading *l = lua_touserdata(L, -1);
    lua_pop(L, 1);
    if (l == NULL)
        return refuse(L, "redis.register_function can only be called on FUNCTION LOAD command");
    require(L, n == 1 || n == 2, "wrong number of arguments to redis.register_function");
    if (n == 1)
        take_named(L, &f);
    else
        f.name = string_at(L, 1, "first argument to redis.register_function must be a string");
    require(L, lua_isfunction(L, CALLBACK),
            "second argument to redis.register_function must be a function");
    const char *refusal = name_refusal(f.name);
    require(L, refusal == NULL, refusal);
    function_push(L, f.name);
    require(L, lua_isnil(L, -1), "Function already exists in the library");
    function_encode(l->record, &f);
    if (++l->n > LIBRARY_FUNCTIONS_MAX || l->record->len > LIBRARY_BYTES_MAX)
        return luaL_error(L, "library too large: at most %d functions and %d bytes; split it",
                          LIBRARY_FUNCTIONS_MAX, LIBRARY_BYTES_MAX);
    push_place(L, f.name);
    lua_pushvalue(L, CALLBACK);
    lua_rawset(L, -3);
    return 0;
}

/* ---- Running the code ---- */

/* Pushes an empty table that, like the globals, raises an error when code reads an
 * unknown name or adds a new one. */
static void push_strict(lua_State *L)
{
    lua_newtable(L);
    lua_getmetatable(L, LUA_GLOBALSINDEX);
    lua_setmetatable(L, -2);
}

static void push_load_globals(lua_State *L)
{
    static const char *const shared[] = {
        "log",         "LOG_DEBUG",     "LOG_VERBOSE",      "LOG_NOTICE",
        "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM"};

    push_strict(L);
    lua_pushliteral(L, "redis");
    push_strict(L);
    lua_getglobal(L, "redis");
    for (size_t i = 0; i < sizeof shared / sizeof *shared; i++) {
        lua_pushstring(L, shared[i]);
        lua_getfield(L, -2, shared[i]);
        lua_rawset(L, -4);
    }
    lua_pop(L, 1);
    lua_pushliteral(L, "register_function");
    lua_pushcfunction(L, register_function);
    lua_rawset(L, -3);
    lua_rawset(L, -3);
}

static int run_code(lua_State *L)
{
    struct loading *l = lua_touserdata(L, 1);

    script_begin(L, &l->run);
    lua_setfield(L, LUA_REGISTRYINDEX, LOADING);
    lua_newtable(L);
    lua_setfield(L, LUA_REGISTRYINDEX, CALLBACKS);
    push_load_globals(L);
    lua_getfield(L, LUA_REGISTRYINDEX, FUNCTION_SOURCE);
    lua_pushvalue(L, 1);
    lua_setfenv(L, -2);
    lua_call(L, 0, 0);
    lua_pushnil(L);
    lua_setfield(L, LUA_REGISTRYINDEX, LOADING);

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

static struct sandbox *sandbox_of_code(struct scripts *s, struct bytes code, size_t steps_max,
                                       struct buf *record, struct buf *why)
{
    const struct sandbox_bound bound = {steps_max, LOAD_BYTES_MAX};
    const struct command_call call = {.scripts = s};
    struct loading l = {.run = {.call = &call}, .record = record};
    struct sandbox *sandbox = sandbox_new(s->mem);
    struct buf error = buf_new(s->mem);
    const char *failure = NULL;

    sandbox_add(sandbox, s->open);
    if (!sandbox_load(sandbox, FUNCTION_SOURCE, shebang_skip(code), &error))
        failure = "Error compiling function: ";
    else if (!sandbox_prepare(sandbox, bound, run_code, &l, &error))
        failure = "Error registering functions: ERR ";
    else if (l.n == 0)
        failure = "No functions registered";
    if (failure != NULL) {
        buf_putf(why, "%s", failure);
        buf_put(why, error.at, error.len);
        sandbox_free(sandbox);
    }
    buf_free(&error);
    return failure == NULL ? sandbox : NULL;
}

struct sandbox *function_sandbox(struct scripts *s, struct library *library, struct buf *why)
{
    struct buf unused = buf_new(s->mem);

    if (library->sandbox == NULL)
        library->sandbox = sandbox_of_code(s, library->code, STORED_STEPS_MAX, &unused, why);
    buf_free(&unused);
    return library->sandbox;
}

/* ---- Adding a library to a set ---- */

bool function_room(uint32_t libraries, size_t bytes, struct buf *why)
{
    if (libraries <= LIBRARIES_MAX && bytes <= LIBRARIES_BYTES_MAX) return true;
    buf_putf(why,
             "too many libraries: at most %d, with at most %d bytes in total; remove "
             "one with FUNCTION DELETE",
             LIBRARIES_MAX, LIBRARIES_BYTES_MAX);
    return false;
}

static bool take_name(struct bytes code, const struct functions *set, struct bytes *name,
                      struct buf *why)
{
    if (code.len > LIBRARY_BYTES_MAX) {
        buf_putf(why, "library too large: at most %d bytes; split it", LIBRARY_BYTES_MAX);
        return false;
    }
    if (!shebang_of_library(code, name, why)) return false;
    if (name_refusal(*name) != NULL)
        buf_putf(why, "%s", name_refusal(*name));
    else if (functions_library(set, *name) != NULL)
        buf_putf(why, "Library '%.*s' already exists", (int)name->len, (const char *)name->at);
    else
        return true;
    return false;
}

bool function_names_free(struct cursor functions, const struct functions *set, struct buf *why)
{
    struct function f, other;

    while (function_next(&functions, &f)) {
        if (!functions_find(set, f.name, &other)) continue;
        buf_putf(why, "Function %.*s already exists", (int)other.name.len,
                 (const char *)other.name.at);
        return false;
    }
    return true;
}

bool function_load(struct scripts *s, struct bytes code, struct functions *set, struct buf *why)
{
    struct buf record = buf_new(s->mem);
    struct bytes name;

    if (!take_name(code, set, &name, why)) return false;
    library_encode(&record, name, code);
    const size_t head = record.len;
    struct sandbox *sandbox = sandbox_of_code(s, code, LOAD_STEPS_MAX, &record, why);
    const struct cursor functions = {record.at + head, record.at + record.len};
    const bool good = sandbox != NULL && function_names_free(functions, set, why) &&
                      function_room(set->n + 1, set->bytes + record.len, why);
    if (good) check(functions_put(set, buf_bytes(&record)));
    sandbox_free(sandbox);
    buf_free(&record);
    return good;
}
