/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the Lua standard library of a sandbox; see library.h. Most functions here wrap
 * Lua's original function in order to count its work as steps (meter.h) or to make its
 * result deterministic. */
#include "script/library.h"

#include <lauxlib.h>
#include <lualib.h>
#include <string.h>

#include "script/pattern.h"
#include "script/sandbox.h"

enum {
    MOVES_PER_STEP = 8,
    /* Maximum elements that one table.insert() or table.remove() may shift. No array that
     * fits into the sandbox's memory limit is longer. */
    MOVES_MAX = 1 << 23,
    /* This many arguments or results of a call count as one Lua instruction (step). */
    VALUES_PER_STEP = 8,
    UNPACKED_MAX = 8000, /* Lua's own limit on the results of unpack(). */
};

#define SORT "table.sort" /* The Lua registry key of the original table.sort(). */

/* Calls Lua's original function from one of the wrappers in this file. Each wrapper has
 * the original function as its first upvalue. */
static int call_original(lua_State *L)
{
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* Calls Lua's original function, and charges the script's instruction limit for the
 * number of arguments and results. */
static int count_values(lua_State *L)
{
    const int n_args = lua_gettop(L), n_results = call_original(L);

    sandbox_count_unless_legacy(L, (size_t)(n_args + n_results) / VALUES_PER_STEP);
    return n_results;
}

/* Charges the script's instruction limit for converting string arguments to numbers,
 * starting at argument `first`. */
static void count_parsing(lua_State *L, int first)
{
    for (int i = lua_gettop(L); i >= first; i--)
        sandbox_count_unless_legacy(L, sandbox_parse_steps(L, i));
}

/* Wraps a Lua library function whose arguments are all numbers. Charges the script's
 * instruction limit for the call, and for converting string arguments to numbers. */
static int on_numbers(lua_State *L)
{
    count_parsing(L, 1);
    return count_values(L);
}

/* Wraps a Lua library function that takes a string or a table, followed by numbers.
 * Charges the script's instruction limit for the call, and for converting strings to
 * those numbers. */
static int on_range(lua_State *L)
{
    count_parsing(L, 2);
    return count_values(L);
}

static int select_values(lua_State *L)
{
    sandbox_count_unless_legacy(L, sandbox_parse_steps(L, 1));
    return count_values(L);
}

static int less(lua_State *L)
{
    sandbox_count(L, 1 + (lua_type(L, 1) == LUA_TSTRING
                              ? lua_objlen(L, 1) / SANDBOX_COMPARED_BYTES_PER_STEP
                              : 0));
    lua_pushboolean(L, lua_lessthan(L, 1, 2));
    return 1;
}

static int less_as_key(lua_State *L)
{
    const int a = lua_type(L, 1), b = lua_type(L, 2);

    if (a == b && a != LUA_TBOOLEAN) return less(L);
    lua_pushboolean(L, a == b ? lua_toboolean(L, 1) < lua_toboolean(L, 2) : a < b);
    return 1;
}

/* The iterator that the sorted pairs() returns. The upvalues are the table, the sorted
 * array of keys, and the number of keys already visited. */
static int next_pair(lua_State *L)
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
static int pairs(lua_State *L)
{
    int n = 0;

    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    sandbox_count_walk(L, 1);
    lua_getfield(L, LUA_REGISTRYINDEX, SORT);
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
    sandbox_count(L, (size_t)n / MOVES_PER_STEP);
    lua_pushvalue(L, 3);
    lua_insert(L, 2);
    lua_pushcfunction(L, less_as_key);
    lua_call(L, 2, 0);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, next_pair, 3);
    return 1;
}

static void count_moves(lua_State *L, lua_Number n)
{
    if (n > 0) sandbox_count(L, (size_t)(n < INT32_MAX ? n : INT32_MAX) / MOVES_PER_STEP);
}

/* Charges the script's instruction limit for the elements that table.insert() or
 * table.remove() will shift. This must happen in advance: Lua's loop cannot be
 * interrupted, and a position far below 1 makes it run for billions of iterations. */
static void count_shifts(lua_State *L)
{
    const lua_Number n = (lua_Number)lua_objlen(L, 1) - lua_tonumber(L, 2);

    count_moves(L, n);
    sandbox_count_unless_legacy(L, sandbox_parse_steps(L, 2));
    if (n > MOVES_MAX) sandbox_stop(L, "the position is too far from the end of the list");
}

static int insert(lua_State *L)
{
    if (lua_gettop(L) > 2) count_shifts(L);
    return call_original(L);
}

static int remove_element(lua_State *L)
{
    if (lua_gettop(L) > 1) count_shifts(L);
    return call_original(L);
}

/* Wraps string.rep(), whose loop cannot be interrupted. For a non-empty string, the
 * memory limit ends that loop. Repeating the empty string allocates nothing, so this
 * function returns that result without running the loop. */
static int repeat(lua_State *L)
{
    count_moves(L, lua_tonumber(L, 2));
    count_parsing(L, 2);
    if (lua_type(L, 1) != LUA_TSTRING || lua_objlen(L, 1) > 0 || !lua_isnumber(L, 2))
        return call_original(L);
    lua_settop(L, 1);
    return 1;
}

/* Wraps string.format(). Each argument counts as several Lua instructions, because
 * converting a number to text is slow. */
static int format(lua_State *L)
{
    enum { STEPS_PER_ARGUMENT = 4 };

    sandbox_count_unless_legacy(L, (size_t)lua_gettop(L) * STEPS_PER_ARGUMENT);
    return on_range(L);
}

/* Wraps table.concat(). Each element counts as one Lua instruction, because joining empty
 * strings allocates nothing and the memory limit would not stop it. */
static int concat(lua_State *L)
{
    if (!lua_istable(L, 1)) return call_original(L); /* Let Lua raise the type error. */

    const lua_Number first = lua_isnoneornil(L, 3) ? 1 : lua_tonumber(L, 3);
    const lua_Number last = lua_isnoneornil(L, 4) ? (lua_Number)lua_objlen(L, 1)
                                                  : lua_tonumber(L, 4);
    count_parsing(L, 3);
    const int n_results = call_original(L);

    if (last > first && last - first < MOVES_MAX)
        sandbox_count_unless_legacy(L, (size_t)(last - first));
    return n_results;
}

/* Wraps a table.sort() comparison function that is written in C, and counts each call as
 * one Lua instruction. Such a function executes no Lua instructions, so its calls would
 * otherwise escape the script's limit. */
static int compare_in_c(lua_State *L)
{
    sandbox_count(L, 1);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 2, 1);
    return 1;
}

/* Wraps table.sort() so that every comparison counts against the script's instruction
 * limit. Crafted input can make Lua's quicksort compare every pair of values. */
static int sort(lua_State *L)
{
    if (lua_isnoneornil(L, 2)) {
        lua_settop(L, 1);
        lua_pushcfunction(L, less);
    } else if (lua_iscfunction(L, 2) && !sandbox_is_legacy(L)) {
        lua_settop(L, 2);
        lua_pushcclosure(L, compare_in_c, 1);
    }
    return call_original(L);
}

/* Wraps tostring(). For a table or function, returns only the type name, because Lua's
 * original would reveal a memory address. */
static int to_text(lua_State *L)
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
static int unpack(lua_State *L)
{
    const lua_Number first = luaL_optnumber(L, 2, 1);
    const lua_Number last = luaL_optnumber(L, 3, (lua_Number)lua_objlen(L, 1));

    if (first > last) return 0;
    if (!(last - first < UNPACKED_MAX)) return luaL_error(L, "too many results to unpack");
    return on_range(L);
}

/* The tables `base`, `math`, `string` and `table` list everything that a Lua function for
 * `CONFLICT merge` can use. Each row has a name and a replacement function, or NULL to
 * keep Lua's original. */
static const luaL_Reg base[] = {
    {"assert", count_values}, {"error", NULL},
    {"getmetatable", NULL},   {"ipairs", NULL},
    {"pairs", pairs},         {"pcall", sandbox_pcall},
    {"rawequal", NULL},       {"rawget", NULL},
    {"rawset", NULL},         {"select", select_values},
    {"setmetatable", NULL},   {"tonumber", on_numbers},
    {"tostring", to_text},    {"type", NULL},
    {"unpack", unpack},       {NULL, NULL},
};
/* sin(), log() and similar functions are omitted, because their last digit depends on the
 * processor, and all replicas must get the same result. */
static const luaL_Reg math[] = {
    {"abs", on_numbers}, {"ceil", on_numbers}, {"floor", on_numbers}, {"fmod", on_numbers},
    {"huge", NULL},      {"max", on_numbers},  {"min", on_numbers},   {"modf", on_numbers},
    {"pi", NULL},        {"sqrt", on_numbers}, {NULL, NULL},
};
static const luaL_Reg string[] = {
    {"byte", on_range},
    {"char", on_numbers},
    {"find", pattern_find},
    {"format", format},
    {"gmatch", pattern_gmatch},
    {"gsub", pattern_gsub},
    {"len", NULL},
    {"lower", NULL},
    {"match", pattern_match},
    {"rep", repeat},
    {"reverse", NULL},
    {"sub", on_range},
    {"upper", NULL},
    {NULL, NULL},
};
static const luaL_Reg table[] = {
    {"concat", concat}, {"insert", insert}, {"remove", remove_element},
    {"sort", sort},     {NULL, NULL},
};

/* Pushes a new table with the entries listed in `e`, taken from the Lua library on top of
 * the stack. A replacement function gets the original function as its upvalue. */
static void choose(lua_State *L, const luaL_Reg *e)
{
    const int all = lua_gettop(L);

    lua_newtable(L);
    for (; e->name != NULL; e++) {
        lua_getfield(L, all, e->name);
        if (e->func != NULL) lua_pushcclosure(L, e->func, 1);
        lua_setfield(L, -2, e->name);
    }
}

static void open_part(lua_State *L, const char *name, lua_CFunction open, const luaL_Reg *e)
{
    lua_pushcfunction(L, open);
    lua_call(L, 0, 0);
    lua_getglobal(L, name);
    choose(L, e);
    lua_remove(L, -2);
}

int library_open(lua_State *L)
{
    lua_settop(L, 0);
    open_part(L, "_G", luaopen_base, base);
    open_part(L, LUA_MATHLIBNAME, luaopen_math, math);
    lua_setfield(L, 1, LUA_MATHLIBNAME);
    open_part(L, LUA_TABLIBNAME, luaopen_table, table);
    lua_setfield(L, 1, LUA_TABLIBNAME);
    lua_getglobal(L, LUA_TABLIBNAME);
    lua_getfield(L, 2, "sort");
    lua_setfield(L, LUA_REGISTRYINDEX, SORT);
    lua_settop(L, 1);
    open_part(L, LUA_STRLIBNAME, luaopen_string, string);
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
    lua_pushliteral(L, "error in error handling");
    return 0;
}

/* ---- additional functions for EVAL and FCALL ---- */

/* A position in a table traversal: the table and the key that next() last returned. */
struct place {
    const void *table, *text;
    lua_Number number;
};

static struct place place_of(lua_State *L, int key)
{
    const bool is_number = lua_type(L, key) == LUA_TNUMBER;

    return (struct place){
        .table = lua_topointer(L, 1),
        .text = lua_type(L, key) == LUA_TSTRING ? lua_tostring(L, key) : lua_topointer(L, key),
        .number = is_number ? lua_tonumber(L, key) : 0,
    };
}

/* Implements next() and charges its work to the script's instruction limit. A traversal
 * may have to skip many empty slots, so the cost of the whole table is charged when a
 * traversal starts. A call that continues from the previously returned key costs nothing
 * extra. Any other call counts as a new traversal. */
static int next(lua_State *L)
{
    struct place *last = lua_touserdata(L, lua_upvalueindex(1));

    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 2);
    const struct place from = place_of(L, 2);
    const bool goes_on = from.table == last->table && from.text == last->text &&
                         !(from.number < last->number) && !(from.number > last->number);
    if (!goes_on || lua_isnil(L, 2)) sandbox_count_walk(L, 1);
    if (lua_next(L, 1) == 0) {
        lua_pushnil(L);
        return 1;
    }
    *last = place_of(L, 2);
    return 2;
}

static int pairs_unsorted(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

/* Implements table.maxn(). Lua's original would not count its work against the script's
 * instruction limit. */
static int largest_index(lua_State *L)
{
    lua_Number most = 0;

    luaL_checktype(L, 1, LUA_TTABLE);
    sandbox_count_walk(L, 1);
    for (lua_pushnil(L); lua_next(L, 1) != 0; lua_pop(L, 1)) {
        sandbox_count(L, 1);
        if (lua_type(L, -2) == LUA_TNUMBER && lua_tonumber(L, -2) > most)
            most = lua_tonumber(L, -2);
    }
    lua_pushnumber(L, most);
    return 1;
}

static int kilobytes_used(lua_State *L)
{
    lua_pushinteger(L, lua_gc(L, LUA_GCCOUNT, 0));
    return 1;
}

/* Implements collectgarbage(). A sandbox never collects garbage, so this function only
 * returns the results that Lua would give if there were nothing to collect. */
static int collect(lua_State *L)
{
    enum { COUNT, STEP, SET_PAUSE, SET_STEP_SIZE, LUAS_PERCENT = 200 };
    static const char *const options[] = {"count",   "step", "setpause", "setstepmul",
                                          "collect", "stop", "restart",  NULL};

    switch (luaL_checkoption(L, 1, "collect", options)) {
    case COUNT:
        lua_pushnumber(L, lua_gc(L, LUA_GCCOUNT, 0) + lua_gc(L, LUA_GCCOUNTB, 0) / 1024.0);
        break;
    /* For collectgarbage("step"), report a finished collection cycle, because a script
     * may loop until the cycle has finished. */
    case STEP: lua_pushboolean(L, true); break;
    case SET_PAUSE:
    case SET_STEP_SIZE: lua_pushinteger(L, LUAS_PERCENT); break;
    default: lua_pushinteger(L, 0);
    }
    return 1;
}

/* Copies the functions `names` from Lua's original library `part`, which is still in the
 * registry, into the table on top of the stack. Then pops that table. */
static void add(lua_State *L, const char *part, const char *const *names)
{
    lua_getfield(L, LUA_REGISTRYINDEX, "_LOADED");
    lua_getfield(L, -1, part);
    for (; *names != NULL; names++) {
        lua_getfield(L, -1, *names);
        lua_setfield(L, -4, *names);
    }
    lua_pop(L, 3);
}

int library_open_rest(lua_State *L)
{
    static const char *const rest_of_table[] = {"getn", NULL};
    static const char *const rest_of_math[] = {
        "acos", "asin",  "atan", "atan2", "cos", "cosh", "deg",  "exp", "frexp", "ldexp",
        "log",  "log10", "mod",  "pow",   "rad", "sin",  "sinh", "tan", "tanh",  NULL,
    };

    memset(lua_newuserdata(L, sizeof(struct place)), 0, sizeof(struct place));
    lua_pushcclosure(L, next, 1);
    lua_pushvalue(L, -1);
    lua_setglobal(L, "next");
    lua_pushcclosure(L, pairs_unsorted, 1);
    lua_setglobal(L, "pairs");
    lua_register(L, "xpcall", sandbox_xpcall);
    lua_register(L, "collectgarbage", collect);
    lua_register(L, "gcinfo", kilobytes_used);
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    lua_setglobal(L, "_G");
    lua_pushliteral(L, LUA_VERSION);
    lua_setglobal(L, "_VERSION");
    lua_getglobal(L, LUA_TABLIBNAME);
    lua_pushcfunction(L, largest_index);
    lua_setfield(L, -2, "maxn");
    add(L, LUA_TABLIBNAME, rest_of_table);
    lua_getglobal(L, LUA_MATHLIBNAME);
    add(L, LUA_MATHLIBNAME, rest_of_math);
    return 0;
}
