/* SPDX-License-Identifier: Apache-2.0 */
/* The MessagePack encoder and decoder of the Lua `cmsgpack` library; see msgpack.h. */
#include "script/msgpack.h"

#include <lauxlib.h>
#include <math.h>

#include "base/bytes.h"
#include "script/sandbox.h"
#include "script/string_builder.h"

enum { NESTED_MAX = 16, BYTES_PER_STEP = 8, STEPS_PER_VALUE = 8 };

/* MessagePack type tags, the first byte of each value. A FIX tag holds a length or value
 * in its low bits. For a tag with a width, such as UINT_8, the next tag number has twice
 * the width. */
enum msgpack_tag {
    FIX_MAP = 0x80,
    FIX_ARRAY = 0x90,
    FIX_STRING = 0xa0,
    NIL = 0xc0,
    BOOL_FALSE = 0xc2,
    BOOL_TRUE = 0xc3,
    FLOAT_32 = 0xca,
    FLOAT_64 = 0xcb,
    UINT_8 = 0xcc,
    INT_8 = 0xd0,
    INT_64 = 0xd3,
    STRING_8 = 0xd9,
    ARRAY_16 = 0xdc,
    MAP_16 = 0xde,
    FIX_NEGATIVE = 0xe0,
};

/* ---- pack ---- */

/* Appends the tag, followed by the low `width` bytes of `v` in big-endian order. */
static void put_tagged_value(struct string_builder *out, uint64_t tag, uint64_t v, size_t width)
{
    uint8_t bytes[1 + sizeof v];

    store_u64be(bytes + 1, v);
    bytes[sizeof v - width] = (uint8_t)tag;
    string_builder_append(out, bytes + sizeof v - width, 1 + width);
}

/* Appends a MessagePack tag and `v` in the smallest width (1, 2, 4 or 8 bytes) that can
 * hold the number `span`. `tag` is the tag for a width of one byte; the tags for the
 * larger widths follow it. */
static void put_smallest_width(struct string_builder *out, enum msgpack_tag tag, uint64_t v,
                               uint64_t span)
{
    uint32_t doubled = 0;

    while (doubled < 3 && span >> (8U << doubled) != 0)
        doubled++;
    put_tagged_value(out, tag + doubled, v, (size_t)1 << doubled);
}

static void pack_integer(struct string_builder *out, int64_t n)
{
    const uint64_t v = (uint64_t)n;

    if (n >= -32 && n < FIX_MAP)
        put_tagged_value(out, v, 0, 0);
    else if (n > 0)
        put_smallest_width(out, UINT_8, v, v);
    else
        put_smallest_width(out, INT_8, v, ~v << 1);
}

static void pack_number(struct string_builder *out, double n)
{
    const float single = (float)n;

    if (n >= -0x1p63 && n < 0x1p63 && n == floor(n))
        pack_integer(out, (int64_t)n);
    else if ((double)single == n)
        put_tagged_value(out, FLOAT_32, load_u32le((const uint8_t *)&single), sizeof single);
    else
        put_tagged_value(out, FLOAT_64, load_u64le((const uint8_t *)&n), sizeof n);
}

static void pack_string(struct string_builder *out)
{
    size_t len;
    const char *text = lua_tolstring(out->L, -1, &len);

    sandbox_charge_steps(out->L, len / BYTES_PER_STEP);
    if (len < NIL - FIX_STRING)
        put_tagged_value(out, FIX_STRING + len, 0, 0);
    else
        put_smallest_width(out, STRING_8, len, len);
    string_builder_append(out, text, len);
}

static void pack_scalar(struct string_builder *out)
{
    lua_State *L = out->L;

    switch (lua_type(L, -1)) {
    case LUA_TSTRING: pack_string(out); break;
    case LUA_TNUMBER: pack_number(out, lua_tonumber(L, -1)); break;
    case LUA_TBOOLEAN:
        put_tagged_value(out, lua_toboolean(L, -1) ? BOOL_TRUE : BOOL_FALSE, 0, 0);
        break;
    default: put_tagged_value(out, NIL, 0, 0);
    }
    lua_pop(L, 1);
}

/* The progress of packing one table. The Lua stack holds the table and the last key
 * visited. */
struct pack_progress {
    bool is_array;
    /* Number of items in the table, and how many have been packed. In a map, keys and
     * values both count as items. */
    uint32_t n, done;
};

/* Writes the header for the table on top of the stack and starts a traversal. The table
 * is packed as an array if its keys are exactly 1 to n, and otherwise as a map. */
static struct pack_progress begin_packing_table(struct string_builder *out)
{
    lua_State *L = out->L;
    lua_Number max_index = 0;
    uint32_t n = 0;

    sandbox_charge_traversal(L, -1);
    for (lua_pushnil(L); lua_next(L, -2) != 0; n++) {
        lua_pop(L, 1);
        const lua_Number key = lua_type(L, -1) == LUA_TNUMBER ? lua_tonumber(L, -1) : 0;
        if (key < 1 || key != floor(key)) max_index = HUGE_VAL;
        if (key > max_index) max_index = key;
    }
    sandbox_charge_steps(L, n);
    const bool is_array = max_index == n;
    const uint32_t wide = n > UINT16_MAX;
    if (n < FIX_ARRAY - FIX_MAP)
        put_tagged_value(out, (is_array ? FIX_ARRAY : FIX_MAP) + n, 0, 0);
    else
        put_tagged_value(out, (is_array ? ARRAY_16 : MAP_16) + wide, n, wide ? 4 : 2);
    lua_pushnil(L);
    return (struct pack_progress){.is_array = is_array, .n = is_array ? n : 2 * n};
}

/* Puts the next item of the innermost table on top of the stack and returns true. If no
 * item is left, pops the table and returns false. */
static bool push_next_table_item(lua_State *L, struct pack_progress *w)
{
    if (w->done++ == w->n) {
        lua_pop(L, 2);
        return false;
    }
    if (w->is_array) {
        lua_rawgeti(L, -2, (int)w->done);
        /* In a map, push the key first. The value stays on the stack for the next
         * call. */
    } else if (w->done % 2 == 1) {
        lua_next(L, -2);
        lua_pushvalue(L, -2);
    }
    return true;
}

static int cmsgpack_pack(lua_State *L)
{
    const int n = lua_gettop(L);
    struct pack_progress walks[NESTED_MAX];
    int depth = 0;

    luaL_argcheck(L, n > 0, 0, "MessagePack pack needs input.");
    luaL_argcheck(L, lua_checkstack(L, 4 * NESTED_MAX), 0,
                  "Too many arguments for MessagePack pack.");
    struct string_builder out = string_builder_new(L);
    for (int i = 1; i <= n; i++) {
        lua_pushvalue(L, i);
        do {
            sandbox_charge_steps(L, STEPS_PER_VALUE);
            if (lua_istable(L, -1) && depth < NESTED_MAX)
                walks[depth++] = begin_packing_table(&out);
            else
                pack_scalar(&out);
            while (depth > 0 && !push_next_table_item(L, &walks[depth - 1]))
                depth--;
        } while (depth > 0);
    }
    return string_builder_push_result(&out);
}

/* ---- unpack ---- */

static struct bytes read_bytes(lua_State *L, struct cursor *in, uint64_t len)
{
    struct bytes b = {in->at, 0};

    if (!get_bytes(in, len, &b)) luaL_error(L, "Missing bytes in input.");
    return b;
}

static uint64_t read_big_endian_uint(lua_State *L, struct cursor *in, uint32_t width)
{
    const struct bytes b = read_bytes(L, in, width);
    uint64_t v = 0;

    for (size_t i = 0; i < b.len; i++)
        v = v << 8 | b.at[i];
    return v;
}

static lua_Number unpack_number(lua_State *L, struct cursor *in, uint32_t tag)
{
    const uint32_t width = 1U << (tag & 3), unused = 64 - 8 * width;
    const uint64_t v = read_big_endian_uint(L, in, width);
    float single;
    double n;

    if (tag >= INT_8) return (lua_Number)((int64_t)(v << unused) >> unused);
    if (tag >= UINT_8) return (lua_Number)v;
    memcpy(&single, &v, sizeof single);
    memcpy(&n, &v, sizeof n);
    return tag == FLOAT_32 ? (double)single : n;
}

static void unpack_string(lua_State *L, struct cursor *in, uint64_t len)
{
    const struct bytes b = read_bytes(L, in, len);

    sandbox_charge_steps(L, b.len / BYTES_PER_STEP);
    lua_pushlstring(L, (const char *)b.at, b.len);
}

static void unpack_scalar(lua_State *L, struct cursor *in, uint32_t tag)
{
    if (tag < FIX_MAP || tag >= FIX_NEGATIVE)
        lua_pushinteger(L, (int8_t)tag);
    else if (tag < NIL)
        unpack_string(L, in, tag - FIX_STRING);
    else if (tag >= STRING_8)
        unpack_string(L, in, read_big_endian_uint(L, in, 1U << (tag - STRING_8)));
    else if (tag >= FLOAT_32 && tag <= INT_64)
        lua_pushnumber(L, unpack_number(L, in, tag));
    else if (tag == BOOL_FALSE || tag == BOOL_TRUE)
        lua_pushboolean(L, tag == BOOL_TRUE);
    else if (tag == NIL)
        lua_pushnil(L);
    else
        luaL_error(L, "Bad data format in input.");
}

/* The progress of unpacking one table. The Lua stack holds this struct, the table and the
 * pending key. */
struct unpack_progress {
    bool is_array;
    uint64_t n, done;
};

/* Reads the next MessagePack value, or the header of an array or map. For a scalar or an
 * empty table, pushes the complete value and returns true. For any other table, pushes a
 * progress record (struct unpack_progress), a new table and nil as the pending key, and returns
 * false. */
static bool unpack_scalar_or_header(lua_State *L, struct cursor *in)
{
    const uint32_t tag = (uint32_t)read_big_endian_uint(L, in, 1);
    const bool is_fix = tag >= FIX_MAP && tag < FIX_STRING;

    if (!is_fix && (tag < ARRAY_16 || tag >= FIX_NEGATIVE)) {
        unpack_scalar(L, in, tag);
        return true;
    }
    const bool is_array = is_fix ? tag >= FIX_ARRAY : tag < MAP_16;
    const uint64_t n = is_fix ? tag & 15 : read_big_endian_uint(L, in, 2U << (tag & 1));
    if (n > 0) {
        struct unpack_progress *f = lua_newuserdata(L, sizeof *f);
        *f = (struct unpack_progress){.is_array = is_array, .n = is_array ? n : 2 * n};
    }
    lua_newtable(L);
    if (n > 0) lua_pushnil(L);
    return n == 0;
}

/* Adds the key or value on top of the stack to the table being unpacked. Returns true if
 * the table is now complete, and leaves that table on top. */
static bool store_unpacked_item(lua_State *L)
{
    struct unpack_progress *f = lua_touserdata(L, -4);

    f->done++;
    if (f->is_array) {
        lua_rawseti(L, -3, (int)f->done);
    } else if (f->done % 2 == 1) {
        lua_replace(L, -2);
    } else {
        lua_rawset(L, -3);
        lua_pushnil(L);
    }
    if (f->done < f->n) return false;
    lua_pop(L, 1);
    lua_remove(L, -2);
    return true;
}

static void unpack_value(lua_State *L, struct cursor *in)
{
    int depth = 0;

    do {
        sandbox_charge_steps(L, STEPS_PER_VALUE);
        luaL_checkstack(L, 4,
                        "too many return values at once; use unpack_one or "
                        "unpack_limit instead.");
        if (unpack_scalar_or_header(L, in))
            while (depth > 0 && store_unpacked_item(L))
                depth--;
        else
            depth++;
    } while (depth > 0);
}

/* Unpacks at most `limit` values, starting at the byte `offset`. If both are 0, all values are
 * unpacked, and the results do not include the next offset. */
static int unpack_values(lua_State *L, int limit, int offset)
{
    size_t len;
    const uint8_t *text = (const uint8_t *)luaL_checklstring(L, 1, &len);
    const bool all = limit == 0 && offset == 0;
    int n = 0;

    /* The error text says "limit of", but prints the input length instead of the limit.
     * That is deliberate, because Redis does the same. */
    if (offset < 0 || limit < 0)
        return luaL_error(L, "Invalid request to unpack with offset of %d and limit of %d.", offset,
                          (int)len);
    if ((size_t)offset > len)
        return luaL_error(L, "Start offset %d greater than input length %d.", offset, (int)len);
    struct cursor in = {text + offset, text + len};
    for (; cursor_remaining(&in) > 0 && (all || n < limit); n++)
        unpack_value(L, &in);
    if (all) return n;
    lua_pushinteger(L, cursor_remaining(&in) > 0 ? in.at - text : -1);
    lua_insert(L, -n - 1);
    return n + 1;
}

static int cmsgpack_unpack(lua_State *L)
{
    return unpack_values(L, 0, 0);
}

static int cmsgpack_unpack_one(lua_State *L)
{
    return unpack_values(L, 1, luaL_optint(L, 2, 0));
}

static int cmsgpack_unpack_limit(lua_State *L)
{
    const int limit = luaL_checkint(L, 2);

    return unpack_values(L, limit, luaL_optint(L, 3, 0));
}

int msgpack_open(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pack", cmsgpack_pack},
        {"unpack", cmsgpack_unpack},
        {"unpack_one", cmsgpack_unpack_one},
        {"unpack_limit", cmsgpack_unpack_limit},
        {NULL, NULL},
    };

    luaL_register(L, "cmsgpack", functions);
    return 0;
}
