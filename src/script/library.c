/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the Lua standard library of a sandbox; see library.h. Most functions here wrap
 * Lua's original function in order to count its work as steps (meter.h) or to make its
 * result deterministic. */
#include "script/library.h"

#include <lauxlib.h>
#include <lualib.h>
#include <string.h>

#include "script/internals.h"
#include "script/pattern.h"
#include "script/sandbox.h"

enum {
    MOVES_PER_STEP = 8,
    /* Maximum elements that one table.insert() or table.remove() may shift. No array that
     * fits into the sandbox's memory limit is longer. */
    MOVES_MAX = 1 << 23,
    /* This many arguments or results of a call count as one Lua instruction (step). */
    VALUES_PER_STEP = 8,
    UNPACKED_MAX = 8000, /* Lua's own limit on the number of results of unpack(). */
};

#define SORT_REGISTRY_KEY "table.sort" /* The Lua registry key of the original table.sort(). */

/* Calls Lua's original function from one of the wrappers in this file. Each wrapper has
 * the original function as its first upvalue. */
static int call_original(lua_State *L)
{
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* Calls Lua's original function, and charges the script's instruction limit for the
 * number of arguments and results. */
static int call_and_charge_values(lua_State *L)
{
    const int n_args = lua_gettop(L), n_results = call_original(L);

    sandbox_charge_unless_legacy(L, (size_t)(n_args + n_results) / VALUES_PER_STEP);
    return n_results;
}

/* Charges the script's instruction limit for converting string arguments to numbers,
 * starting at argument `first`. */
static void charge_number_parsing(lua_State *L, int first)
{
    for (int i = lua_gettop(L); i >= first; i--)
        sandbox_charge_unless_legacy(L, sandbox_number_parse_steps(L, i));
}

/* Wraps a Lua library function whose arguments are all numbers. Charges the script's
 * instruction limit for the call, and for converting string arguments to numbers. */
static int wrap_numeric_function(lua_State *L)
{
    charge_number_parsing(L, 1);
    return call_and_charge_values(L);
}

/* Wraps a Lua library function that takes a string or a table, followed by numbers.
 * Charges the script's instruction limit for the call, and for converting strings to
 * those numbers. */
static int wrap_range_function(lua_State *L)
{
    charge_number_parsing(L, 2);
    return call_and_charge_values(L);
}

/* Charges for the string that a library function has returned, and returns `n_results`. */
static int charge_result(lua_State *L, int n_results)
{
    sandbox_charge_built_string(L, -1);
    return n_results;
}

static int wrap_string_conversion(lua_State *L)
{
    return charge_result(L, call_original(L));
}

static int wrap_string_sub(lua_State *L)
{
    return charge_result(L, wrap_range_function(L));
}

/* Wraps error(), which copies the message to add a line number. */
static int wrap_error(lua_State *L)
{
    sandbox_charge_built_string(L, 1);
    return call_original(L);
}

static int wrap_select(lua_State *L)
{
    sandbox_charge_unless_legacy(L, sandbox_number_parse_steps(L, 1));
    return call_and_charge_values(L);
}

static int metered_less_than(lua_State *L)
{
    sandbox_charge_steps(L, 1 + (lua_type(L, 1) == LUA_TSTRING
                                     ? lua_objlen(L, 1) / SANDBOX_COMPARED_BYTES_PER_STEP
                                     : 0));
    lua_pushboolean(L, lua_lessthan(L, 1, 2));
    return 1;
}

static int is_table_key_less(lua_State *L)
{
    const int a = lua_type(L, 1), b = lua_type(L, 2);

    if (a == b && a != LUA_TBOOLEAN) return metered_less_than(L);
    lua_pushboolean(L, a == b ? lua_toboolean(L, 1) < lua_toboolean(L, 2) : a < b);
    return 1;
}

/* The iterator that the sorted pairs() returns. The upvalues are the table, the sorted
 * array of keys, and the number of keys already visited. */
static int sorted_pairs_next(lua_State *L)
{
    int i = (int)lua_tointeger(L, lua_upvalueindex(3));

    do {
        lua_settop(L, 0);
        lua_rawgeti(L, lua_upvalueindex(2), ++i);
        if (lua_isnil(L, 1)) return 1;
        lua_pushvalue(L, 1);
        lua_rawget(L, lua_upvalueindex(1));
    } while (lua_isnil(L, 2)); /* Skip keys that the loop body has deleted. */
    lua_pushinteger(L, i);
    lua_replace(L, lua_upvalueindex(3));
    return 2;
}

/* Implements pairs() with sorted key order, for the Lua functions of `CONFLICT merge`,
 * which must give the same result on every replica. Lua's own order depends on the order
 * of insertion, and on memory addresses if tables or functions are keys. String keys
 * alone would be deterministic, because Lua 5.1 hashes strings without a seed. But a
 * result such as a set union should also not depend on which value was written first. */
static int sorted_pairs(lua_State *L)
{
    int n = 0;

    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    sandbox_charge_traversal(L, 1);
    lua_getfield(L, LUA_REGISTRYINDEX, SORT_REGISTRY_KEY);
    lua_newtable(L);
    for (lua_pushnil(L); lua_next(L, 1) != 0;) {
        const int type = lua_type(L, 4);
        if (type != LUA_TSTRING && type != LUA_TNUMBER && type != LUA_TBOOLEAN)
            /* Keep this error text the same in all versions of sennit. A Lua function for
             * `CONFLICT merge` can catch the error and return the text as a value, and
             * all replicas must get the same value. */
            return luaL_error(L, "a %s as a key has no order", lua_typename(L, type));
        lua_pushvalue(L, 4);
        lua_rawseti(L, 3, ++n);
        lua_pop(L, 1);
    }
    sandbox_charge_steps(L, (size_t)n / MOVES_PER_STEP);
    lua_pushvalue(L, 3);
    lua_insert(L, 2);
    lua_pushcfunction(L, is_table_key_less);
    lua_call(L, 2, 0);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, sorted_pairs_next, 3);
    return 1;
}

static void charge_element_moves(lua_State *L, lua_Number n)
{
    if (n > 0) sandbox_charge_steps(L, (size_t)(n < INT32_MAX ? n : INT32_MAX) / MOVES_PER_STEP);
}

/* Charges the script's instruction limit for the elements that table.insert() or
 * table.remove() will shift. This must happen in advance: Lua's loop cannot be
 * interrupted, and a position far below 1 makes it run for billions of iterations. */
static void charge_table_shift(lua_State *L)
{
    const lua_Number n = (lua_Number)lua_objlen(L, 1) - lua_tonumber(L, 2);

    charge_element_moves(L, n);
    sandbox_charge_unless_legacy(L, sandbox_number_parse_steps(L, 2));
    if (n > MOVES_MAX) sandbox_abort_script(L, "the position is too far from the end of the list");
}

static int wrap_table_insert(lua_State *L)
{
    if (lua_gettop(L) > 2) charge_table_shift(L);
    return call_original(L);
}

static int wrap_table_remove(lua_State *L)
{
    if (lua_gettop(L) > 1) charge_table_shift(L);
    return call_original(L);
}

/* Wraps string.rep(), whose loop cannot be interrupted. For a non-empty string, the
 * memory limit ends that loop. Repeating the empty string allocates nothing, so this
 * function returns that result without running the loop. */
static int wrap_string_rep(lua_State *L)
{
    charge_element_moves(L, lua_tonumber(L, 2));
    charge_number_parsing(L, 2);
    if (lua_type(L, 1) == LUA_TSTRING)
        sandbox_require_space(L, (lua_Number)lua_objlen(L, 1) * (int)lua_tointeger(L, 2));
    if (lua_type(L, 1) != LUA_TSTRING || lua_objlen(L, 1) > 0 || !lua_isnumber(L, 2))
        return wrap_string_conversion(L);
    lua_settop(L, 1);
    return 1;
}

/* Wraps string.format(). Each argument counts as several Lua instructions, because
 * converting a number to text is slow. */
static int wrap_string_format(lua_State *L)
{
    enum { STEPS_PER_ARGUMENT = 4 };

    sandbox_charge_unless_legacy(L, (size_t)lua_gettop(L) * STEPS_PER_ARGUMENT);
    return charge_result(L, wrap_range_function(L));
}

/* Wraps table.concat(). Each element counts as one Lua instruction, because joining empty
 * strings allocates nothing and the memory limit would not stop it. */
static int wrap_table_concat(lua_State *L)
{
    if (!lua_istable(L, 1)) return call_original(L); /* Let Lua raise the type error. */

    const lua_Number first = lua_isnoneornil(L, 3) ? 1 : lua_tonumber(L, 3);
    const lua_Number last = lua_isnoneornil(L, 4) ? (lua_Number)lua_objlen(L, 1)
                                                  : lua_tonumber(L, 4);
    charge_number_parsing(L, 3);
    const int n_results = call_original(L);

    if (last > first && last - first < MOVES_MAX)
        sandbox_charge_unless_legacy(L, (size_t)(last - first));
    return charge_result(L, n_results);
}

/* Wraps a table.sort() comparison function that is written in C, and counts each call as
 * one Lua instruction. Such a function executes no Lua instructions, so its calls would
 * otherwise escape the script's limit. */
static int call_metered_c_comparator(lua_State *L)
{
    sandbox_charge_steps(L, 1);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 2, 1);
    return 1;
}

/* Wraps table.sort() so that every comparison counts against the script's instruction
 * limit. Crafted input can make Lua's quicksort compare every pair of values. */
static int wrap_table_sort(lua_State *L)
{
    if (lua_isnoneornil(L, 2)) {
        lua_settop(L, 1);
        lua_pushcfunction(L, metered_less_than);
    } else if (lua_iscfunction(L, 2) && !sandbox_is_legacy(L)) {
        lua_settop(L, 2);
        lua_pushcclosure(L, call_metered_c_comparator, 1);
    }
    return call_original(L);
}

/* Wraps tostring(). For a table or function, returns only the type name, because Lua's
 * original would reveal a memory address. */
static int wrap_tostring(lua_State *L)
{
    luaL_checkany(L, 1);
    if (luaL_callmeta(L, 1, "__tostring")) return 1;
    if (lua_istable(L, 1) || lua_isfunction(L, 1)) {
        lua_pushstring(L, luaL_typename(L, 1));
        return 1;
    }
    return call_original(L);
}

/* Wraps unpack() with a range check. Lua's original overflows on a range of more than
 * 2^31 elements and writes beyond the Lua stack. */
static int wrap_unpack(lua_State *L)
{
    const lua_Number first = luaL_optnumber(L, 2, 1);
    const lua_Number last = luaL_optnumber(L, 3, (lua_Number)lua_objlen(L, 1));

    if (first > last) return 0;
    if (!(last - first < UNPACKED_MAX)) return luaL_error(L, "too many results to unpack");
    return wrap_range_function(L);
}

/* The next four arrays list everything that a Lua function for `CONFLICT merge` can use. Each row
 * has a name and a replacement function, or NULL to keep Lua's original. */
static const luaL_Reg base_functions[] = {
    {"assert", call_and_charge_values},
    {"error", wrap_error},
    {"getmetatable", NULL},
    {"ipairs", NULL},
    {"pairs", sorted_pairs},
    {"pcall", sandbox_pcall},
    {"rawequal", NULL},
    {"rawget", NULL},
    {"rawset", NULL},
    {"select", wrap_select},
    {"setmetatable", NULL},
    {"tonumber", wrap_numeric_function},
    {"tostring", wrap_tostring},
    {"type", NULL},
    {"unpack", wrap_unpack},
    {NULL, NULL},
};
/* sin(), log() and similar functions are omitted, because their last digit depends on the
 * processor, and all replicas must get the same result. */
static const luaL_Reg math_functions[] = {
    {"abs", wrap_numeric_function},
    {"ceil", wrap_numeric_function},
    {"floor", wrap_numeric_function},
    {"fmod", wrap_numeric_function},
    {"huge", NULL},
    {"max", wrap_numeric_function},
    {"min", wrap_numeric_function},
    {"modf", wrap_numeric_function},
    {"pi", NULL},
    {"sqrt", wrap_numeric_function},
    {NULL, NULL},
};
static const luaL_Reg string_functions[] = {
    {"byte", wrap_range_function},
    {"char", wrap_numeric_function},
    {"find", pattern_find},
    {"format", wrap_string_format},
    {"gmatch", pattern_gmatch},
    {"gsub", pattern_gsub},
    {"len", NULL},
    {"lower", wrap_string_conversion},
    {"match", pattern_match},
    {"rep", wrap_string_rep},
    {"reverse", wrap_string_conversion},
    {"sub", wrap_string_sub},
    {"upper", wrap_string_conversion},
    {NULL, NULL},
};
static const luaL_Reg table_functions[] = {
    {"concat", wrap_table_concat},
    {"insert", wrap_table_insert},
    {"remove", wrap_table_remove},
    {"sort", wrap_table_sort},
    {NULL, NULL},
};

/* Opens the Lua library `name`, and pushes a new table with its entries that are listed in `e`. A
 * replacement function gets the original function as its upvalue. */
static void open_restricted_library(lua_State *L, const char *name, lua_CFunction open,
                                    const luaL_Reg *e)
{
    lua_pushcfunction(L, open);
    lua_call(L, 0, 0);
    lua_getglobal(L, name);
    lua_newtable(L);
    for (; e->name != NULL; e++) {
        lua_getfield(L, -2, e->name);
        if (e->func != NULL) lua_pushcclosure(L, e->func, 1);
        lua_setfield(L, -2, e->name);
    }
    lua_remove(L, -2);
}

int library_open_deterministic(lua_State *L)
{
    lua_settop(L, 0);
    open_restricted_library(L, "_G", luaopen_base, base_functions);
    open_restricted_library(L, LUA_MATHLIBNAME, luaopen_math, math_functions);
    lua_setfield(L, 1, LUA_MATHLIBNAME);
    open_restricted_library(L, LUA_TABLIBNAME, luaopen_table, table_functions);
    lua_setfield(L, 1, LUA_TABLIBNAME);
    lua_getglobal(L, LUA_TABLIBNAME);
    lua_getfield(L, 2, "sort");
    lua_setfield(L, LUA_REGISTRYINDEX, SORT_REGISTRY_KEY);
    lua_settop(L, 1);
    open_restricted_library(L, LUA_STRLIBNAME, luaopen_string, string_functions);
    /* All strings share one metatable. Point its __index to the restricted string
     * library. */
    lua_pushliteral(L, "");
    lua_getmetatable(L, -1);
    lua_pushvalue(L, -3);
    lua_setfield(L, -2, "__index");
    lua_settop(L, 2);
    lua_setfield(L, 1, LUA_STRLIBNAME);

    lua_settop(L, 1);
    lua_replace(L, LUA_GLOBALSINDEX);
    /* When an error handler fails, Lua creates this message outside of any protected
     * call, where a failed allocation would be fatal. Lua keeps one copy of each string,
     * so creating the string now avoids that allocation. */
    internals_pin_string(L, "error in error handling");
    return 0;
}

/* ---- additional functions for EVAL and FCALL ---- */

/* A position in a table traversal: the table and the key that next() last returned. */
struct traversal_position {
    const void *table, *text;
    lua_Number number;
};

static struct traversal_position traversal_position_of(lua_State *L, int key)
{
    const bool is_number = lua_type(L, key) == LUA_TNUMBER;

    return (struct traversal_position){
        .table = lua_topointer(L, 1),
        .text = lua_type(L, key) == LUA_TSTRING ? lua_tostring(L, key) : lua_topointer(L, key),
        .number = is_number ? lua_tonumber(L, key) : 0,
    };
}

/* Implements next() and charges its work to the script's instruction limit. A traversal
 * may have to skip many empty slots, so the cost of the whole table is charged when a
 * traversal starts. A call that continues from the previously returned key costs nothing
 * extra. Any other call counts as a new traversal. */
static int metered_next(lua_State *L)
{
    struct traversal_position *last = lua_touserdata(L, lua_upvalueindex(1));

    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 2);
    const struct traversal_position from = traversal_position_of(L, 2);
    const bool is_continuation = from.table == last->table && from.text == last->text &&
                                 !(from.number < last->number) && !(from.number > last->number);
    if (!is_continuation || lua_isnil(L, 2)) sandbox_charge_traversal(L, 1);
    if (lua_next(L, 1) == 0) {
        lua_pushnil(L);
        return 1;
    }
    *last = traversal_position_of(L, 2);
    return 2;
}

static int unsorted_pairs(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

/* Implements table.maxn(). Lua's original would not count its work against the script's
 * instruction limit. */
static int metered_table_maxn(lua_State *L)
{
    lua_Number max_index = 0;

    luaL_checktype(L, 1, LUA_TTABLE);
    sandbox_charge_traversal(L, 1);
    for (lua_pushnil(L); lua_next(L, 1) != 0; lua_pop(L, 1)) {
        sandbox_charge_steps(L, 1);
        if (lua_type(L, -2) == LUA_TNUMBER && lua_tonumber(L, -2) > max_index)
            max_index = lua_tonumber(L, -2);
    }
    lua_pushnumber(L, max_index);
    return 1;
}

static int gcinfo_kilobytes_used(lua_State *L)
{
    lua_pushinteger(L, lua_gc(L, LUA_GCCOUNT, 0));
    return 1;
}

/* Implements collectgarbage(). The sandbox decides when to collect, so the options that tune or
 * stop the collector have no effect. */
static int metered_collectgarbage(lua_State *L)
{
    enum { COUNT, STEP, SET_PAUSE, SET_STEP_SIZE, COLLECT, LUA_DEFAULT_GC_PERCENT = 200 };
    static const char *const options[] = {"count",   "step", "setpause", "setstepmul",
                                          "collect", "stop", "restart",  NULL};
    const int option = luaL_checkoption(L, 1, "collect", options);

    if (option == COLLECT) sandbox_collect_garbage(L);
    switch (option) {
    case COUNT:
        lua_pushnumber(L, lua_gc(L, LUA_GCCOUNT, 0) + lua_gc(L, LUA_GCCOUNTB, 0) / 1024.0);
        break;
    /* For collectgarbage("step"), report a finished collection cycle, because a script
     * may loop until the cycle has finished. */
    case STEP: lua_pushboolean(L, true); break;
    case SET_PAUSE:
    case SET_STEP_SIZE: lua_pushinteger(L, LUA_DEFAULT_GC_PERCENT); break;
    default: lua_pushinteger(L, 0);
    }
    return 1;
}

/* Copies the functions `names` from Lua's original library `library`, which is still in the
 * registry, into the table on top of the stack. Then pops that table. */
static void copy_original_functions(lua_State *L, const char *library, const char *const *names)
{
    lua_getfield(L, LUA_REGISTRYINDEX, "_LOADED");
    lua_getfield(L, -1, library);
    for (; *names != NULL; names++) {
        lua_getfield(L, -1, *names);
        lua_setfield(L, -4, *names);
    }
    lua_pop(L, 3);
}

int library_open_nondeterministic(lua_State *L)
{
    static const char *const rest_of_table[] = {"getn", NULL};
    static const char *const rest_of_math[] = {
        "acos", "asin",  "atan", "atan2", "cos", "cosh", "deg",  "exp", "frexp", "ldexp",
        "log",  "log10", "mod",  "pow",   "rad", "sin",  "sinh", "tan", "tanh",  NULL,
    };

    memset(lua_newuserdata(L, sizeof(struct traversal_position)), 0,
           sizeof(struct traversal_position));
    lua_pushcclosure(L, metered_next, 1);
    lua_pushvalue(L, -1);
    lua_setglobal(L, "next");
    lua_pushcclosure(L, unsorted_pairs, 1);
    lua_setglobal(L, "pairs");
    lua_register(L, "xpcall", sandbox_xpcall);
    lua_register(L, "collectgarbage", metered_collectgarbage);
    lua_register(L, "gcinfo", gcinfo_kilobytes_used);
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    lua_setglobal(L, "_G");
    lua_pushliteral(L, LUA_VERSION);
    lua_setglobal(L, "_VERSION");
    lua_getglobal(L, LUA_TABLIBNAME);
    lua_pushcfunction(L, metered_table_maxn);
    lua_setfield(L, -2, "maxn");
    copy_original_functions(L, LUA_TABLIBNAME, rest_of_table);
    lua_getglobal(L, LUA_MATHLIBNAME);
    copy_original_functions(L, LUA_MATHLIBNAME, rest_of_math);
    return 0;
}
