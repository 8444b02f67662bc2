/* SPDX-License-Identifier: Apache-2.0 */
/* The JSON encoder and decoder of the Lua `cjson` library; see json.h. Neither recurses:
 * nested tables are tracked on the Lua stack. */
#include "script/json.h"

#include <lauxlib.h>
#include <math.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "base/hex.h"
#include "base/utf8.h"
#include "script/sandbox.h"
#include "script/string_builder.h"

enum { BYTES_PER_STEP = 8, STEPS_PER_VALUE = 16 };
enum { STRING_PIECE_BYTES = 4096 }; /* A script can be suspended after each piece of a string. */

/* ---- settings ---- */

enum cjson_setting {
    /* Encode an excessively sparse array as an object instead of raising an error. */
    SPARSE_CONVERT,
    /* An array is excessively sparse if its largest index exceeds this multiple of its
     * number of values. 0 disables the check. */
    SPARSE_RATIO,
    /* An array up to this length is encoded as an array however sparse it is;
     * SPARSE_RATIO does not apply. */
    SPARSE_SAFE,
    ENCODE_DEPTH,
    DECODE_DEPTH,
    PRECISION,
    /* cjson.encode_keep_buffer(), which is accepted for compatibility but has no
     * effect. */
    KEEP_BUFFER,
    ENCODE_INVALID,
    DECODE_INVALID,
    N_SETTINGS,
};
enum { OFF, ON, AS_NULL };

static const struct {
    /* Name of the Lua function that changes the setting. NULL if the setting is a further
     * argument of the previous row's function. */
    const char *function;
    int default_value, min, max;
    bool is_boolean;
} settings[N_SETTINGS] = {
    [SPARSE_CONVERT] = {"encode_sparse_array", OFF, OFF, ON, true},
    [SPARSE_RATIO] = {NULL, 2, 0, INT32_MAX, false},
    [SPARSE_SAFE] = {NULL, 10, 0, INT32_MAX, false},
    [ENCODE_DEPTH] = {"encode_max_depth", 1000, 1, INT32_MAX, false},
    [DECODE_DEPTH] = {"decode_max_depth", 1000, 1, INT32_MAX, false},
    [PRECISION] = {"encode_number_precision", 14, 1, 14, false},
    [KEEP_BUFFER] = {"encode_keep_buffer", ON, OFF, ON, true},
    [ENCODE_INVALID] = {"encode_invalid_numbers", OFF, OFF, AS_NULL, true},
    [DECODE_INVALID] = {"decode_invalid_numbers", ON, OFF, ON, true},
};

/* Returns the address of a cjson setting. Every function of one `cjson` table has the
 * array of settings as its first upvalue. The array is in the sandbox's memory, so the
 * settings are reset after each script run. */
static int *setting_address(lua_State *L, enum cjson_setting which)
{
    return (int *)lua_touserdata(L, lua_upvalueindex(1)) + which;
}

static int parse_setting_arg(lua_State *L, enum cjson_setting which, int at)
{
    const int min = settings[which].min, max = settings[which].max;
    const char *const words[] = {"off", "on", max == AS_NULL ? "null" : NULL, NULL};

    if (settings[which].is_boolean)
        return lua_isboolean(L, at) ? lua_toboolean(L, at) : luaL_checkoption(L, at, NULL, words);
    const lua_Number n = trunc(luaL_checknumber(L, at));
    if (n >= min && n <= max) return (int)n;
    /* As in Redis, the error names argument 1 regardless of which argument was wrong. */
    return luaL_argerror(L, 1, lua_pushfstring(L, "expected integer between %d and %d", min, max));
}

static void push_setting_value(lua_State *L, enum cjson_setting which)
{
    const int value = *setting_address(L, which);

    if (!settings[which].is_boolean)
        lua_pushinteger(L, value);
    else if (value == AS_NULL)
        lua_pushliteral(L, "null");
    else
        lua_pushboolean(L, value);
}

/* Implements the settings functions, such as cjson.encode_max_depth(). Changes each setting whose
 * argument is not nil, and returns the current values. One function can control several consecutive
 * settings, and its second upvalue identifies the first of them (enum cjson_setting). */
static int cjson_configure(lua_State *L)
{
    const enum cjson_setting first = (enum cjson_setting)lua_tointeger(L, lua_upvalueindex(2));
    enum cjson_setting end = first + 1;

    while (end < N_SETTINGS && settings[end].function == NULL)
        end++;
    const int n = (int)(end - first);
    luaL_argcheck(L, lua_gettop(L) <= n, n + 1, "found too many arguments");
    lua_settop(L, n);
    for (enum cjson_setting which = first; which < end; which++) {
        const int at = (int)(which - first) + 1;
        if (!lua_isnil(L, at)) *setting_address(L, which) = parse_setting_arg(L, which, at);
        push_setting_value(L, which);
    }
    return n;
}

/* ---- encode ---- */

static void encode_escaped_char(struct string_builder *t, uint8_t c)
{
    static const char short_form[] = {
        ['"'] = '"',  ['\\'] = '\\', ['/'] = '/',  ['\b'] = 'b',
        ['\f'] = 'f', ['\n'] = 'n',  ['\r'] = 'r', ['\t'] = 't',
    };
    char text[8] = {'\\', c < sizeof short_form ? short_form[c] : 0};

    if (text[1] == 0) snprintf(text, sizeof text, "\\u%04x", c);
    string_builder_append(t, text, strlen(text));
}

static void encode_json_string(struct string_builder *t, int at)
{
    size_t len, done = 0;
    const char *s = lua_tolstring(t->L, at, &len);

    sandbox_charge_steps(t->L, len / BYTES_PER_STEP);
    string_builder_append(t, "\"", 1);
    for (size_t i = 0; i < len; i++) {
        const uint8_t c = (uint8_t)s[i];
        if ((i + 1) % STRING_PIECE_BYTES == 0) sandbox_report_work(t->L, STRING_PIECE_BYTES / 2);
        if (c >= ' ' && c != '"' && c != '\\' && c != '/' && c != 127) continue;
        string_builder_append(t, s + done, i - done);
        encode_escaped_char(t, c);
        done = i + 1;
    }
    string_builder_append(t, s + done, len - done);
    string_builder_append(t, "\"", 1);
}

static int raise_encode_error(lua_State *L, int type, const char *why)
{
    return luaL_error(L, "Cannot serialise %s: %s", lua_typename(L, type), why);
}

static void encode_json_number(struct string_builder *t, int at)
{
    const lua_Number n = lua_tonumber(t->L, at);
    const int invalid = *setting_address(t->L, ENCODE_INVALID);
    const int digits = *setting_address(t->L, PRECISION);
    char text[32];

    if (!isfinite(n) && invalid == OFF)
        raise_encode_error(t->L, LUA_TNUMBER, "must not be NaN or Inf");
    if (!isfinite(n) && invalid == AS_NULL)
        string_builder_append(t, "null", 4);
    else if (isnan(n))
        /* Write NaN directly, because printf() could print "-nan". */
        string_builder_append(t, "nan", 3);
    else
        string_builder_append(t, text, (size_t)snprintf(text, sizeof text, "%.*g", digits, n));
}

static void encode_json_scalar(struct string_builder *t)
{
    const int type = lua_type(t->L, -1);

    if (type == LUA_TSTRING)
        encode_json_string(t, -1);
    else if (type == LUA_TNUMBER)
        encode_json_number(t, -1);
    else if (type == LUA_TBOOLEAN && lua_toboolean(t->L, -1))
        string_builder_append(t, "true", 4);
    else if (type == LUA_TBOOLEAN)
        string_builder_append(t, "false", 5);
    else if (type == LUA_TNIL || type == LUA_TLIGHTUSERDATA)
        string_builder_append(t, "null", 4);
    else
        raise_encode_error(t->L, type, "type not supported");
}

/* Returns the largest index of the table on top of the stack if the table is to be
 * encoded as a JSON array. Returns 0 if the table is to be encoded as an object. */
static uint32_t json_array_length(lua_State *L)
{
    lua_Number max_index = 0, n = 0;

    sandbox_charge_traversal(L, -1);
    for (lua_pushnil(L); lua_next(L, -2) != 0; n++) {
        lua_pop(L, 1);
        const lua_Number key = lua_type(L, -1) == LUA_TNUMBER ? lua_tonumber(L, -1) : 0;
        if (key < 1 || key > INT32_MAX || key != floor(key)) {
            lua_pop(L, 1);
            return 0;
        }
        if (key > max_index) max_index = key;
    }
    sandbox_charge_steps(L, (size_t)n);
    const int ratio = *setting_address(L, SPARSE_RATIO);
    if (ratio == 0 || max_index <= n * ratio || max_index <= *setting_address(L, SPARSE_SAFE))
        return (uint32_t)max_index;
    if (*setting_address(L, SPARSE_CONVERT) == OFF)
        raise_encode_error(L, LUA_TTABLE, "excessively sparse array");
    return 0;
}

/* Begins encoding the table on top of the stack. Pushes two values that track the
 * progress: the array length (0 for an object), and the last key that was encoded. */
static void begin_encoding_table(struct string_builder *t, int depth)
{
    if (depth > *setting_address(t->L, ENCODE_DEPTH))
        luaL_error(t->L, "Cannot serialise, excessive nesting (%d)", depth);
    luaL_checkstack(t->L, 8, "too many nested tables");
    const uint32_t n = json_array_length(t->L);
    string_builder_append(t, n > 0 ? "[" : "{", 1);
    lua_pushinteger(t->L, n);
    if (n > 0)
        lua_pushinteger(t->L, 0);
    else
        lua_pushnil(t->L);
}

static void encode_object_key(struct string_builder *t)
{
    const int type = lua_type(t->L, -2);

    if (type == LUA_TSTRING) {
        encode_json_string(t, -2);
    } else if (type == LUA_TNUMBER) {
        string_builder_append(t, "\"", 1);
        encode_json_number(t, -2);
        string_builder_append(t, "\"", 1);
    } else {
        raise_encode_error(t->L, LUA_TTABLE, "table key must be a number or string");
    }
    string_builder_append(t, ":", 1);
}

/* Pushes the next value of the innermost table and returns true. If no value is left,
 * writes the closing bracket, pops the table and returns false. */
static bool push_next_table_value(struct string_builder *t)
{
    lua_State *L = t->L;
    const lua_Integer n = lua_tointeger(L, -2);
    const bool is_first = t->at[t->len - 1] == (n > 0 ? '[' : '{');

    if (n > 0) {
        const lua_Integer i = lua_tointeger(L, -1) + 1;
        lua_pop(L, 1);
        if (i <= n) {
            if (!is_first) string_builder_append(t, ",", 1);
            lua_pushinteger(L, i);
            lua_rawgeti(L, -3, (int)i);
            return true;
        }
    } else if (lua_next(L, -3) != 0) {
        if (!is_first) string_builder_append(t, ",", 1);
        encode_object_key(t);
        return true;
    }
    string_builder_append(t, n > 0 ? "]" : "}", 1);
    lua_pop(L, 2);
    return false;
}

static int cjson_encode(lua_State *L)
{
    int depth = 0;

    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    struct string_builder t = string_builder_new(L);
    lua_pushvalue(L, 1);
    do {
        sandbox_charge_steps(L, STEPS_PER_VALUE);
        if (lua_istable(L, -1)) {
            begin_encoding_table(&t, ++depth);
        } else {
            encode_json_scalar(&t);
            lua_pop(L, 1);
        }
        while (depth > 0 && !push_next_table_value(&t))
            depth--;
    } while (depth > 0);
    return string_builder_push_result(&t);
}

/* ---- decode ---- */

#define SPACE " \t\r\n"

enum json_token {
    OBJ_BEGIN,
    OBJ_END,
    ARR_BEGIN,
    ARR_END,
    STRING,
    NUMBER,
    BOOLEAN,
    NULL_LITERAL,
    COLON,
    COMMA,
    END,
    INVALID_TOKEN,
};

struct json_parser {
    lua_State *L;
    /* Start, current position and end of the input. `*end` is a zero byte. */
    const char *text, *at, *end;
    /* Start of the current token, or the position of the error in it. */
    const char *token;
    const char *error;
};

static enum json_token invalid_token(struct json_parser *s, const char *at, const char *why)
{
    s->token = at;
    s->error = why;
    return INVALID_TOKEN;
}

static int raise_unexpected_token(const struct json_parser *s, const char *expected,
                                  enum json_token found)
{
    static const char *const names[] = {
        "T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END", "T_STRING", "T_NUMBER",
        "T_BOOLEAN",   "T_NULL",    "T_COLON",     "T_COMMA",   "T_END",
    };

    return luaL_error(s->L, "Expected %s but found %s at character %d", expected,
                      found == INVALID_TOKEN ? s->error : names[found],
                      (int)(s->token - s->text) + 1);
}

/* Decodes the `\uXXXX` escape or surrogate pair at `*at` into UTF-8 at `to`. Returns the
 * end of the output, or NULL if the escape is invalid. */
static char *decode_unicode_escape(const char **at, const char *end, char *to)
{
    struct cursor in = {(const uint8_t *)*at + 2, (const uint8_t *)end};
    uint32_t c, low;

    if (!hex_read(&in, 4, &c) || (c & 0xfc00) == 0xdc00) return NULL;
    if ((c & 0xfc00) == 0xd800) {
        if (in.at[0] != '\\' || in.at[1] != 'u') return NULL;
        in.at += 2;
        if (!hex_read(&in, 4, &low) || (low & 0xfc00) != 0xdc00) return NULL;
        c = 0x10000 + ((c & 0x3ff) << 10 | (low & 0x3ff));
    }
    *at = (const char *)in.at;
    return to + utf8_encode((uint8_t *)to, c);
}

static enum json_token parse_json_string(struct json_parser *s)
{
    static const char unescaped[128] = {
        ['"'] = '"',  ['\\'] = '\\', ['/'] = '/',  ['b'] = '\b',
        ['f'] = '\f', ['n'] = '\n',  ['r'] = '\r', ['t'] = '\t',
    };
    const char *at = s->at + 1, *quote = at;
    size_t n_chars = 0;

    while (quote < s->end && *quote != '"')
        quote += *quote == '\\' ? 2 : 1;
    /* The unescaped string is never longer than the escaped string. */
    char *decoded = lua_newuserdata(s->L, (size_t)(quote - at) + 1), *to = decoded;
    while (*at != '"') {
        if (at == s->end) return invalid_token(s, at, "unexpected end of string");
        if (++n_chars % STRING_PIECE_BYTES == 0) sandbox_report_work(s->L, STRING_PIECE_BYTES / 2);
        if (*at != '\\') {
            *to++ = *at++;
        } else if (at[1] == 'u') {
            const char *escape = at;
            to = decode_unicode_escape(&at, s->end, to);
            if (to == NULL) return invalid_token(s, escape, "invalid unicode escape code");
        } else {
            *to = (uint8_t)at[1] < 128 ? unescaped[(uint8_t)at[1]] : 0;
            if (*to++ == 0) return invalid_token(s, at, "invalid escape code");
            at += 2;
        }
    }
    lua_pushlstring(s->L, decoded, (size_t)(to - decoded));
    lua_remove(s->L, -2);
    s->at = at + 1;
    return STRING;
}

static bool consume_literal(struct json_parser *s, const char *word)
{
    const size_t len = strlen(word);

    if (strncmp(s->at, word, len) != 0) return false;
    s->at += len;
    return true;
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

/* Returns whether the text starts like a strict JSON number. JSON does not allow words
 * such as NaN, hexadecimal numbers or leading zeros. */
static bool is_strict_json_number(const char *at)
{
    at += *at == '-';
    return is_digit(*at) && (*at != '0' || (!is_digit(at[1]) && (at[1] | 0x20) != 'x'));
}

/* Reads a number by Lua's rules and pushes the number. As in lua-cjson, `NaN` and `0x10`
 * are accepted unless decode_invalid_numbers is off. */
static enum json_token parse_json_number(struct json_parser *s)
{
    const char *at = s->at;
    const bool word = strchr("iInN+", *at) != NULL;
    const char *why = word ? "invalid token" : "invalid number";

    if (!word && *at != '-' && !is_digit(*at)) return invalid_token(s, at, "invalid token");
    if (*setting_address(s->L, DECODE_INVALID) == OFF && !is_strict_json_number(at))
        return invalid_token(s, at, why);
    while (is_digit(*at) || ((*at | 0x20) >= 'a' && (*at | 0x20) <= 'z') || *at == '.' ||
           *at == '-' || *at == '+')
        at++;
    lua_pushlstring(s->L, s->at, (size_t)(at - s->at));
    if (!lua_isnumber(s->L, -1)) return invalid_token(s, s->at, why);
    lua_pushnumber(s->L, lua_tonumber(s->L, -1));
    lua_remove(s->L, -2);
    s->at = at;
    return NUMBER;
}

/* Reads the next token and returns its kind. For a string, number, boolean or null, also
 * pushes the Lua value. */
static enum json_token next_token(struct json_parser *s)
{
    static const char marks[] = "{}[]:,";
    static const enum json_token tokens[] = {OBJ_BEGIN, OBJ_END, ARR_BEGIN, ARR_END, COLON, COMMA};

    s->at += strspn(s->at, SPACE);
    s->token = s->at;
    if (s->at == s->end) return END;
    const char *mark = *s->at != 0 ? strchr(marks, *s->at) : NULL;
    if (mark != NULL) {
        s->at++;
        return tokens[mark - marks];
    }
    if (*s->at == '"') return parse_json_string(s);
    const bool is_true = consume_literal(s, "true");
    if (is_true || consume_literal(s, "false")) {
        lua_pushboolean(s->L, is_true);
        return BOOLEAN;
    }
    if (!consume_literal(s, "null")) return parse_json_number(s);
    lua_pushlightuserdata(s->L, NULL);
    return NULL_LITERAL;
}

static void parse_object_key(struct json_parser *s, enum json_token key)
{
    if (key != STRING) raise_unexpected_token(s, "object key string", key);
    const enum json_token colon = next_token(s);
    if (colon != COLON) raise_unexpected_token(s, "colon", colon);
}

/* Pushes a new table for a JSON array or object. Returns true if the array or object is
 * empty, and thus complete. Otherwise also pushes the key for the first value: 1 for an
 * array, or a string for an object. */
static bool begin_decoding_table(struct json_parser *s, bool is_list, int depth)
{
    if (depth > *setting_address(s->L, DECODE_DEPTH))
        luaL_error(s->L, "Found too many nested data structures (%d) at character %d", depth,
                   (int)(s->token - s->text) + 1);
    luaL_checkstack(s->L, 8, "too many nested tables");
    lua_newtable(s->L);
    s->at += strspn(s->at, SPACE);
    if (*s->at == (is_list ? ']' : '}')) {
        s->at++;
        return true;
    }
    if (is_list)
        lua_pushinteger(s->L, 1);
    else
        parse_object_key(s, next_token(s));
    return false;
}

/* Stores the value on top of the stack in the table being decoded. Returns true if the
 * table is now complete. Otherwise pushes the key for the next value. */
static bool store_decoded_value(struct json_parser *s)
{
    lua_State *L = s->L;
    const bool is_list = lua_type(L, -2) == LUA_TNUMBER;
    const lua_Integer i = is_list ? lua_tointeger(L, -2) : 0;

    lua_rawset(L, -3);
    const enum json_token t = next_token(s);
    if (t == (is_list ? ARR_END : OBJ_END)) return true;
    if (t != COMMA)
        raise_unexpected_token(s, is_list ? "comma or array end" : "comma or object end", t);
    if (is_list)
        lua_pushinteger(L, i + 1);
    else
        parse_object_key(s, next_token(s));
    return false;
}

static int cjson_decode(lua_State *L)
{
    size_t len;
    int depth = 0;

    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    const char *text = luaL_checklstring(L, 1, &len);
    struct json_parser s = {.L = L, .text = text, .at = text, .end = text + len};
    sandbox_charge_steps(L, len / BYTES_PER_STEP);
    do {
        sandbox_charge_steps(L, 1);
        const enum json_token t = next_token(&s);
        bool is_complete = t >= STRING && t <= NULL_LITERAL;
        if (t == OBJ_BEGIN || t == ARR_BEGIN)
            is_complete = begin_decoding_table(&s, t == ARR_BEGIN, ++depth) && depth-- > 0;
        else if (!is_complete)
            return raise_unexpected_token(&s, "value", t);
        while (is_complete && depth > 0) {
            is_complete = store_decoded_value(&s);
            depth -= is_complete;
        }
    } while (depth > 0);
    const enum json_token t = next_token(&s);
    return t == END ? 1 : raise_unexpected_token(&s, "the end", t);
}

/* ---- the `cjson` table ---- */

/* Implements cjson.new(): returns a `cjson` table with its own default settings. */
static int cjson_new(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"encode", cjson_encode}, {"decode", cjson_decode}, {"new", cjson_new}};
    int *values = lua_newuserdata(L, N_SETTINGS * sizeof *values);

    lua_newtable(L);
    for (size_t i = 0; i < sizeof functions / sizeof *functions; i++) {
        lua_pushvalue(L, -2);
        lua_pushcclosure(L, functions[i].func, 1);
        lua_setfield(L, -2, functions[i].name);
    }
    for (int i = 0; i < N_SETTINGS; i++) {
        values[i] = settings[i].default_value;
        if (settings[i].function == NULL) continue;
        lua_pushvalue(L, -2);
        lua_pushinteger(L, i);
        lua_pushcclosure(L, cjson_configure, 2);
        lua_setfield(L, -2, settings[i].function);
    }
    lua_pushlightuserdata(L, NULL);
    lua_setfield(L, -2, "null");
    lua_pushliteral(L, "cjson");
    lua_setfield(L, -2, "_NAME");
    lua_pushliteral(L, "2.1.0");
    lua_setfield(L, -2, "_VERSION");
    return 1;
}

int cjson_open(lua_State *L)
{
    cjson_new(L);
    lua_setglobal(L, "cjson");
    return 0;
}
