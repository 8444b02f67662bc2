/* SPDX-License-Identifier: Apache-2.0 */
/* Converts RESP replies to Lua values and back, following the rules of Redis. */
#include <lauxlib.h>

#include "data/script/script.h"

/* ---- From a command's reply to a Lua value ---- */

/* Maximum nesting of a reply. XINFO STREAM FULL has 7 levels. */
enum { NESTED_MAX = 16 };

/* Wraps the value on top of the stack in a table {field = value}. For example, +OK
 * becomes {ok = 'OK'}. */
static void mark_as(lua_State *L, const char *field)
{
    lua_createtable(L, 0, 1);
    lua_insert(L, -2);
    lua_setfield(L, -2, field);
}

static void push_line(lua_State *L, struct cursor *in)
{
    const uint8_t type = *in->at;
    const uint8_t *text = in->at + 1, *end = memchr(text, '\r', cursor_left(in) - 1);

    lua_pushlstring(L, (const char *)text, (size_t)(end - text));
    if (type == ',') {
        lua_pushnumber(L, lua_tonumber(L, -1));
        lua_remove(L, -2);
    }
    mark_as(L, type == '+' ? "ok" : type == '-' ? "err" : "double");
    in->at = end + 2;
}

struct aggregate {
    char type;
    /* Number of values in the RESP array, map or set, and how many have been converted to
     * Lua. A map's keys count as values. */
    int64_t n, done;
};

static void end_table(lua_State *L, const struct aggregate *a)
{
    if (a->type != '*') mark_as(L, a->type == '%' ? "map" : "set");
}

static void push_table(lua_State *L, struct cursor *in, struct aggregate *a)
{
    check(reply_read_head(in, a->type, &a->n));
    if (a->n < 0)
        lua_pushboolean(L, false);
    else if (a->type == '*')
        lua_createtable(L, (int)a->n, 0);
    else
        lua_createtable(L, 0, (int)a->n);
    if (a->type == '%') a->n *= 2;
    if (a->n == 0) end_table(L, a);
}

/* Pushes the next value of the reply. For an array, map or set, pushes an empty table
 * that the following values will fill. */
static struct aggregate push_one(lua_State *L, struct cursor *in)
{
    struct aggregate a = {.type = (char)*in->at};
    struct bytes text;
    int64_t n;

    switch (a.type) {
    case '+':
    case '-':
    case ',': push_line(L, in); break;
    case ':':
        check(reply_read_head(in, ':', &n));
        lua_pushnumber(L, (lua_Number)n);
        break;
    case '$':
        if (reply_read_bulk(in, &text))
            lua_pushlstring(L, (const char *)text.at, text.len);
        else
            lua_pushboolean(L, false);
        break;
    case '*':
    case '%':
    case '~': push_table(L, in, &a); break;
    case '_':
        lua_pushnil(L);
        in->at += strlen("_\r\n");
        break;
    default: luaL_error(L, "this reply type is not supported with redis.setresp(3)");
    }
    return a;
}

/* Moves the value on top of the stack into its table. A map's key stays on the stack
 * until its value arrives. Returns whether the table is complete. */
static bool add_value(lua_State *L, struct aggregate *a)
{
    a->done++;
    if (a->type == '~') lua_pushboolean(L, true);
    if (a->type == '*')
        lua_rawseti(L, -2, (int)a->done);
    else if (a->type == '~' || a->done % 2 == 0)
        lua_rawset(L, -3);
    return a->done == a->n;
}

void script_push(lua_State *L, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct aggregate up[NESTED_MAX];
    int depth = 0;

    do {
        sandbox_count(L, 1);
        const struct aggregate a = push_one(L, &in);
        if (a.n > 0) {
            check(depth < NESTED_MAX);
            luaL_checkstack(L, 4, "too many nested tables");
            up[depth++] = a;
            continue;
        }
        while (depth > 0 && add_value(L, &up[depth - 1]))
            end_table(L, &up[--depth]);
    } while (depth > 0);
}

/* ---- From a script's result to a reply ---- */

/* The RESP type that a Lua table is converted to: MAP, SET, or for an array its length (0
 * or more). */
enum { MAP = -1, SET = -2 };
enum { STEPS_PER_VALUE = 8 };

static enum error_code put_text(const struct command_call *call, lua_State *L, int at)
{
    size_t len;
    const char *text = lua_tolstring(L, at, &len);
    const enum error_code o = eval_reply_room(call, len);

    sandbox_count(L, len / SCRIPT_BYTES_PER_STEP);
    if (o == ERROR_NONE) reply_bulk(call->reply, (struct bytes){(const uint8_t *)text, len});
    return o;
}

static enum error_code put_plain(const struct command_call *call, lua_State *L, int at)
{
    const int type = lua_type(L, at);
    const lua_Number n = lua_tonumber(L, at);

    if (type == LUA_TSTRING) return put_text(call, L, at);
    /* As in Redis, a number outside the range of int64_t becomes INT64_MIN. */
    if (type == LUA_TNUMBER)
        reply_int(call->reply, n >= -0x1p63 && n < 0x1p63 ? (int64_t)n : INT64_MIN);
    else if (type == LUA_TBOOLEAN && script_run_of(L)->resp == 3)
        reply_bool(call->reply, lua_toboolean(L, at));
    else if (type == LUA_TBOOLEAN && lua_toboolean(L, at))
        reply_int(call->reply, 1);
    else
        reply_null(call->reply);
    return ERROR_NONE;
}

static bool push_field(lua_State *L, const char *name, int type)
{
    lua_pushstring(L, name);
    lua_rawget(L, -2);
    if (lua_type(L, -1) == type) return true;
    lua_pop(L, 1);
    return false;
}

/* If the table on top of the stack has an `err`, `ok` or `double` field, replies with
 * that single value and returns true. */
static bool put_marked(struct reply *reply, lua_State *L)
{
    if (push_field(L, "err", LUA_TSTRING)) {
        const char *text = lua_tostring(L, -1);
        reply_error(reply, text + (*text == '-'));
    } else if (push_field(L, "ok", LUA_TSTRING)) {
        reply_simple(reply, lua_tostring(L, -1));
    } else if (push_field(L, "double", LUA_TNUMBER)) {
        reply_double(reply, lua_tonumber(L, -1));
    } else {
        return false;
    }
    if (lua_type(L, -1) == LUA_TSTRING) sandbox_count(L, lua_objlen(L, -1) / SCRIPT_BYTES_PER_STEP);
    lua_pop(L, 1);
    return true;
}

static lua_Integer count(lua_State *L, bool pairs)
{
    lua_Integer n = 0;

    if (pairs) sandbox_count_walk(L, -1);
    for (lua_pushnil(L); pairs && lua_next(L, -2) != 0; n++)
        lua_pop(L, 1);
    while (!pairs) {
        lua_pop(L, 1);
        lua_rawgeti(L, -1, (int)n + 1);
        if (lua_isnil(L, -1)) break;
        n++;
    }
    if (!pairs) lua_pop(L, 1);
    sandbox_count(L, (size_t)n);
    return n;
}

/* Writes the reply header for the table on top of the stack. Then pushes the iteration
 * state: the table's kind (MAP, SET or the array length) and the current key. */
static void begin_table(struct reply *reply, lua_State *L)
{
    const bool map = push_field(L, "map", LUA_TTABLE);
    const bool set = !map && push_field(L, "set", LUA_TTABLE);
    const lua_Integer n = count(L, map || set);

    if (map || set) lua_remove(L, -2);
    lua_pushinteger(L, map ? MAP : set ? SET : n);
    if (map) {
        reply_map(reply, (uint64_t)n);
        lua_pushnil(L);
    } else if (set) {
        reply_set(reply, (uint64_t)n);
        lua_pushnil(L);
    } else {
        reply_array(reply, (uint64_t)n);
        lua_pushinteger(L, 0);
    }
}

/* Pushes the next value of the innermost table. At the end of the table, pops the table
 * and its iteration state and returns false. */
static bool next_value(const struct command_call *call, lua_State *L, enum error_code *o)
{
    const lua_Integer what = lua_tointeger(L, -2), i = lua_tointeger(L, -1) + 1;

    if (what >= 0) {
        lua_pop(L, 1);
        lua_pushinteger(L, i);
        if (i <= what) {
            lua_rawgeti(L, -3, (int)i);
            return true;
        }
        lua_pop(L, 1);
    } else if (lua_next(L, -3) != 0) {
        if (what == MAP) {
            *o = put_plain(call, L, -2);
        } else {
            lua_pop(L, 1);
            lua_pushvalue(L, -1);
        }
        return true;
    }
    lua_pop(L, 2);
    return false;
}

enum error_code script_reply(const struct command_call *call, lua_State *L)
{
    const size_t before = call->reply->out->len;
    enum error_code o;
    int depth = 0;

    do {
        sandbox_count(L, STEPS_PER_VALUE);
        if (call->reply->out->len - before > SCRIPT_OUTPUT_MAX)
            sandbox_stop(L, "a script may return at most 128 MB; split the work");
        o = lua_checkstack(L, 8) ? eval_reply_room(call, 0) : ERROR_LUA_STACK;
        if (o != ERROR_NONE) break;
        if (lua_istable(L, -1) && !put_marked(call->reply, L)) {
            begin_table(call->reply, L);
            depth++;
        } else {
            if (!lua_istable(L, -1)) o = put_plain(call, L, -1);
            lua_pop(L, 1);
        }
        while (o == ERROR_NONE && depth > 0 && !next_value(call, L, &o))
            depth--;
    } while (o == ERROR_NONE && depth > 0);
    if (o != ERROR_NONE) call->reply->out->len = before;
    return o;
}
