/* SPDX-License-Identifier: Apache-2.0 */
/* Converts RESP replies to Lua values and back, following the rules of Redis. */
#include <lauxlib.h>

#include "data/script/script.h"

/* ---- From a command's reply to a Lua value ---- */

/* Maximum nesting of a reply. XINFO STREAM FULL has 7 levels. */
enum { NESTED_MAX = 16 };

/* Wraps the value on top of the stack in a table {field = value}. For example, +OK
 * becomes {ok = 'OK'}. */
static void wrap_in_field_table(lua_State *L, const char *field)
{
    lua_createtable(L, 0, 1);
    lua_insert(L, -2);
    lua_setfield(L, -2, field);
}

static void push_line_reply(lua_State *L, struct cursor *in)
{
    const uint8_t type = *in->at;
    const uint8_t *text = in->at + 1, *end = memchr(text, '\r', cursor_remaining(in) - 1);

    lua_pushlstring(L, (const char *)text, (size_t)(end - text));
    if (type == ',') {
        lua_pushnumber(L, lua_tonumber(L, -1));
        lua_remove(L, -2);
    }
    wrap_in_field_table(L, type == '+' ? "ok" : type == '-' ? "err" : "double");
    in->at = end + 2;
}

struct resp_aggregate {
    char type;
    /* Number of values in the RESP array, map or set, and how many have been converted to
     * Lua. A map's keys count as values. */
    int64_t n, done;
};

static void finish_aggregate(lua_State *L, const struct resp_aggregate *a)
{
    if (a->type != '*') wrap_in_field_table(L, a->type == '%' ? "map" : "set");
}

static void push_aggregate_table(lua_State *L, struct cursor *in, struct resp_aggregate *a)
{
    check(reply_read_header(in, a->type, &a->n));
    if (a->n < 0)
        lua_pushboolean(L, false);
    else if (a->type == '*')
        lua_createtable(L, (int)a->n, 0);
    else
        lua_createtable(L, 0, (int)a->n);
    if (a->type == '%') a->n *= 2;
    if (a->n == 0) finish_aggregate(L, a);
}

/* Pushes the next value of the reply. For an array, map or set, pushes an empty table
 * that the following values will fill. */
static struct resp_aggregate push_next_resp_value(lua_State *L, struct cursor *in)
{
    struct resp_aggregate a = {.type = (char)*in->at};
    struct bytes text;
    int64_t n;

    switch (a.type) {
    case '+':
    case '-':
    case ',': push_line_reply(L, in); break;
    case ':':
        check(reply_read_header(in, ':', &n));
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
    case '~': push_aggregate_table(L, in, &a); break;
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
static bool add_to_aggregate(lua_State *L, struct resp_aggregate *a)
{
    a->done++;
    if (a->type == '~') lua_pushboolean(L, true);
    if (a->type == '*')
        lua_rawseti(L, -2, (int)a->done);
    else if (a->type == '~' || a->done % 2 == 0)
        lua_rawset(L, -3);
    return a->done == a->n;
}

void script_push_reply(lua_State *L, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct resp_aggregate parents[NESTED_MAX];
    int depth = 0;

    do {
        sandbox_charge_steps(L, 1);
        const struct resp_aggregate a = push_next_resp_value(L, &in);
        if (a.n > 0) {
            check(depth < NESTED_MAX);
            luaL_checkstack(L, 4, "too many nested tables");
            parents[depth++] = a;
            continue;
        }
        while (depth > 0 && add_to_aggregate(L, &parents[depth - 1]))
            finish_aggregate(L, &parents[--depth]);
    } while (depth > 0);
}

/* ---- From a script's result to a reply ---- */

/* The RESP type that a Lua table is converted to: MAP, SET, or for an array its length (0
 * or more). */
enum { MAP = -1, SET = -2 };
enum { STEPS_PER_VALUE = 8 };

static enum error_code reply_lua_string(const struct command_call *call, lua_State *L, int at)
{
    size_t len;
    const char *text = lua_tolstring(L, at, &len);
    const enum error_code error = eval_check_reply_capacity(call, len);

    sandbox_charge_steps(L, len / SCRIPT_BYTES_PER_STEP);
    if (error == ERROR_NONE) reply_bulk(call->reply, (struct bytes){(const uint8_t *)text, len});
    return error;
}

static enum error_code reply_lua_scalar(const struct command_call *call, lua_State *L, int at)
{
    const int type = lua_type(L, at);
    const lua_Number n = lua_tonumber(L, at);

    if (type == LUA_TSTRING) return reply_lua_string(call, L, at);
    /* As in Redis, a number outside the range of int64_t becomes INT64_MIN. */
    if (type == LUA_TNUMBER)
        reply_int(call->reply, n >= -0x1p63 && n < 0x1p63 ? (int64_t)n : INT64_MIN);
    else if (type == LUA_TBOOLEAN && script_current_run(L)->resp == 3)
        reply_bool(call->reply, lua_toboolean(L, at));
    else if (type == LUA_TBOOLEAN && lua_toboolean(L, at))
        reply_int(call->reply, 1);
    else
        reply_null(call->reply);
    return ERROR_NONE;
}

static bool push_field_if_type(lua_State *L, const char *name, int type)
{
    lua_pushstring(L, name);
    lua_rawget(L, -2);
    if (lua_type(L, -1) == type) return true;
    lua_pop(L, 1);
    return false;
}

/* If the table on top of the stack has the field verbatim_string = {format = ..., string = ...},
 * replies with that string, pushes it and returns true. */
static bool try_reply_verbatim_string(struct reply *reply, lua_State *L)
{
    const int top = lua_gettop(L);
    char format[] = "   ";
    size_t len;

    if (push_field_if_type(L, "verbatim_string", LUA_TTABLE) &&
        push_field_if_type(L, "format", LUA_TSTRING)) {
        const char *given = lua_tostring(L, -1);
        for (size_t i = 0; i < sizeof format - 1 && given[i] != 0; i++)
            format[i] = given[i];
        lua_pop(L, 1);
        if (push_field_if_type(L, "string", LUA_TSTRING)) {
            const char *text = lua_tolstring(L, -1, &len);
            reply_verbatim(reply, format, (struct bytes){(const uint8_t *)text, len});
            lua_remove(L, -2);
            return true;
        }
    }
    lua_settop(L, top);
    return false;
}

/* If the table on top of the stack has an `err`, `ok`, `double`, `big_number` or `verbatim_string`
 * field, replies with that single value and returns true. */
static bool try_reply_tagged_table(struct reply *reply, lua_State *L)
{
    if (push_field_if_type(L, "err", LUA_TSTRING)) {
        const char *text = lua_tostring(L, -1);
        reply_error(reply, text + (*text == '-'));
    } else if (push_field_if_type(L, "ok", LUA_TSTRING)) {
        reply_simple(reply, lua_tostring(L, -1));
    } else if (push_field_if_type(L, "double", LUA_TNUMBER)) {
        reply_double(reply, lua_tonumber(L, -1));
    } else if (push_field_if_type(L, "big_number", LUA_TSTRING)) {
        const char *digits = lua_tostring(L, -1);
        reply_big_number(reply, (struct bytes){(const uint8_t *)digits, lua_objlen(L, -1)});
    } else if (!try_reply_verbatim_string(reply, L)) {
        return false;
    }
    if (lua_type(L, -1) == LUA_TSTRING)
        sandbox_charge_steps(L, lua_objlen(L, -1) / SCRIPT_BYTES_PER_STEP);
    lua_pop(L, 1);
    return true;
}

static lua_Integer count_table_entries(lua_State *L, bool pairs)
{
    lua_Integer n = 0;

    if (pairs) sandbox_charge_traversal(L, -1);
    for (lua_pushnil(L); pairs && lua_next(L, -2) != 0; n++)
        lua_pop(L, 1);
    while (!pairs) {
        lua_pop(L, 1);
        lua_rawgeti(L, -1, (int)n + 1);
        if (lua_isnil(L, -1)) break;
        n++;
    }
    if (!pairs) lua_pop(L, 1);
    sandbox_charge_steps(L, (size_t)n);
    return n;
}

/* Writes the reply header for the table on top of the stack. Then pushes the iteration
 * state: the table's kind (MAP, SET or the array length) and the current key. */
static void begin_table_reply(struct reply *reply, lua_State *L)
{
    const bool map = push_field_if_type(L, "map", LUA_TTABLE);
    const bool set = !map && push_field_if_type(L, "set", LUA_TTABLE);
    const lua_Integer n = count_table_entries(L, map || set);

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
static bool push_next_table_value(const struct command_call *call, lua_State *L,
                                  enum error_code *error)
{
    const lua_Integer kind = lua_tointeger(L, -2), i = lua_tointeger(L, -1) + 1;

    if (kind >= 0) {
        lua_pop(L, 1);
        lua_pushinteger(L, i);
        if (i <= kind) {
            lua_rawgeti(L, -3, (int)i);
            return true;
        }
        lua_pop(L, 1);
    } else if (lua_next(L, -3) != 0) {
        if (kind == MAP) {
            *error = reply_lua_scalar(call, L, -2);
        } else {
            lua_pop(L, 1);
            lua_pushvalue(L, -1);
        }
        return true;
    }
    lua_pop(L, 2);
    return false;
}

enum error_code script_reply_with_result(const struct command_call *call, lua_State *L)
{
    const size_t before = call->reply->out->len;
    enum error_code error;
    int depth = 0;

    do {
        sandbox_charge_steps(L, STEPS_PER_VALUE);
        if (call->reply->out->len - before > SCRIPT_OUTPUT_MAX)
            sandbox_abort_script(L, "a script may return at most 128 MB; split the work");
        error = lua_checkstack(L, 8) ? eval_check_reply_capacity(call, 0) : ERROR_LUA_STACK;
        if (error != ERROR_NONE) break;
        if (lua_istable(L, -1) && !try_reply_tagged_table(call->reply, L)) {
            begin_table_reply(call->reply, L);
            depth++;
        } else {
            if (!lua_istable(L, -1)) error = reply_lua_scalar(call, L, -1);
            lua_pop(L, 1);
        }
        while (error == ERROR_NONE && depth > 0 && !push_next_table_value(call, L, &error))
            depth--;
    } while (error == ERROR_NONE && depth > 0);
    if (error != ERROR_NONE) call->reply->out->len = before;
    return error;
}
