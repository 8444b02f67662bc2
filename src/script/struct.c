/* SPDX-License-Identifier: Apache-2.0 */
/* The Lua `struct` library. struct.h lists the format letters. */
#include "script/struct.h"

#include <lauxlib.h>

#include "base/bytes.h"
#include "script/sandbox.h"
#include "script/string_builder.h"

enum { INTEGER_BYTES_MAX = 32, BYTES_PER_STEP = 8, STEPS_PER_LETTER = 4 };

/* ---- formats ---- */

struct format_parser {
    lua_State *L;
    const char *at;
    bool big_endian;
    size_t align;
    char letter; /* Format letter of the current field. */
    size_t size;
};

static struct format_parser init_format_parser(lua_State *L)
{
    size_t len;
    const char *text = luaL_checklstring(L, 1, &len);

    sandbox_charge_steps(L, len * STEPS_PER_LETTER);
    return (struct format_parser){.L = L, .at = text, .align = 1};
}

static size_t parse_optional_number(struct format_parser *f, size_t default_value)
{
    const char *first = f->at;
    size_t n = 0;

    for (; *f->at >= '0' && *f->at <= '9'; f->at++) {
        n = n * 10 + (size_t)(*f->at - '0');
        if (n > INT32_MAX) luaL_error(f->L, "integral size overflow");
    }
    return f->at > first ? n : default_value;
}

static void parse_layout_option(struct format_parser *f)
{
    if (f->letter == '!') {
        f->align = parse_optional_number(f, sizeof(double));
        if (f->align == 0 || (f->align & (f->align - 1)) != 0)
            luaL_error(f->L, "alignment %d is not a power of 2", (int)f->align);
    } else if (f->letter == '>' || f->letter == '<') {
        f->big_endian = f->letter == '>';
    } else if (f->letter != ' ') {
        luaL_argerror(f->L, 1, lua_pushfstring(f->L, "invalid format option '%c'", f->letter));
    }
}

static bool parse_next_field(struct format_parser *f)
{
    static const char letters[] = "scxbBhHiIflLTd";
    static const uint8_t sizes[] = {0, 1, 1, 1, 1, 2, 2, 4, 4, 4, 8, 8, 8, 8};

    while (*f->at != 0) {
        f->letter = *f->at++;
        const char *known = strchr(letters, f->letter);
        if (known == NULL) {
            parse_layout_option(f);
            continue;
        }
        f->size = sizes[known - letters];
        if (strchr("ciI", f->letter) != NULL) f->size = parse_optional_number(f, f->size);
        if (f->letter != 'c' && f->size > INTEGER_BYTES_MAX)
            luaL_error(f->L, "integral size %d is larger than limit of %d", (int)f->size,
                       INTEGER_BYTES_MAX);
        return true;
    }
    return false;
}

static bool is_string_field(const struct format_parser *f)
{
    return f->letter == 'c' || f->letter == 's';
}

static size_t alignment_padding(const struct format_parser *f, size_t offset)
{
    const size_t unit = f->size < f->align ? f->size : f->align;

    return unit == 0 || is_string_field(f) ? 0 : (unit - (offset & (unit - 1))) & (unit - 1);
}

/* Returns the offset of the i-th least significant byte within the current field. */
static size_t byte_offset_in_field(const struct format_parser *f, size_t i)
{
    return f->big_endian ? f->size - 1 - i : i;
}

static int struct_size(lua_State *L)
{
    struct format_parser f = init_format_parser(L);
    size_t sum = 0;

    while (parse_next_field(&f)) {
        luaL_argcheck(L, f.letter != 's', 1, "option 's' has no fixed size");
        luaL_argcheck(L, f.letter != 'c' || f.size > 0, 1, "option 'c0' has no fixed size");
        sum += alignment_padding(&f, sum) + f.size;
    }
    lua_pushnumber(L, (lua_Number)sum);
    return 1;
}

/* ---- pack ---- */

/* Returns the bits to pack for `n` in the current field. C leaves out-of-range
 * conversions undefined, so this function reproduces the results of Redis on x86-64. */
static uint64_t number_to_field_bits(const struct format_parser *f, double n)
{
    const float single = (float)n;

    if (f->letter == 'f') return load_u32le((const uint8_t *)&single);
    if (f->letter == 'd') return load_u64le((const uint8_t *)&n);
    if (n >= 0) return n < 0x1p64 ? (uint64_t)n : 0;
    return (uint64_t)(n >= -0x1p63 ? (int64_t)n : INT64_MIN);
}

static void pack_number_field(struct string_builder *out, const struct format_parser *f, int arg)
{
    uint64_t bits = number_to_field_bits(f, luaL_checknumber(f->L, arg));
    char *to = string_builder_extend(out, f->size);

    for (size_t i = 0; i < f->size; i++, bits >>= 8)
        to[byte_offset_in_field(f, i)] = (char)bits;
}

static void pack_string_field(struct string_builder *out, const struct format_parser *f, int arg)
{
    size_t len;
    const char *text = luaL_checklstring(f->L, arg, &len);

    /* Redis reports this error for the argument number after the string, so `arg + 1` is
     * deliberate. */
    luaL_argcheck(f->L, len >= f->size, arg + 1, "string too short");
    if (f->size > 0) len = f->size;
    sandbox_charge_steps(f->L, len / BYTES_PER_STEP);
    string_builder_append(out, text, len + (f->letter == 's'));
}

static int struct_pack(lua_State *L)
{
    struct format_parser f = init_format_parser(L);
    int arg = 2;

    /* Make a missing argument read as nil, and not as the output buffer that is pushed
     * next. */
    lua_pushnil(L);
    struct string_builder out = string_builder_new(L);
    while (parse_next_field(&f)) {
        const size_t zeros = f.letter == 'x' ? 1 : alignment_padding(&f, out.len);
        memset(string_builder_extend(&out, zeros), 0, zeros);
        if (is_string_field(&f))
            pack_string_field(&out, &f, arg++);
        else if (f.letter != 'x')
            pack_number_field(&out, &f, arg++);
    }
    return string_builder_push_result(&out);
}

/* ---- unpack ---- */

/* Stack slots for the arguments of struct.unpack(). The results are pushed after them. */
enum { UNPACK_ARGS = 3 };

static lua_Number unpack_number_field(const struct format_parser *f, const char *at)
{
    const size_t width = f->size < sizeof(uint64_t) ? f->size : sizeof(uint64_t);
    const size_t unused = 64 - 8 * width;
    uint64_t bits = 0;
    float single;
    double n;

    for (size_t i = 0; i < width; i++)
        bits |= (uint64_t)(uint8_t)at[byte_offset_in_field(f, i)] << 8 * i;
    memcpy(&single, &bits, sizeof single);
    memcpy(&n, &bits, sizeof n);
    if (f->letter == 'f') return (double)single;
    if (f->letter == 'd') return n;
    if (f->letter < 'a' || width == 0) return (lua_Number)bits;
    return (lua_Number)((int64_t)(bits << unused) >> unused);
}

/* Unpacks and pushes a string field (`s` or `c`). Sets `f->size` to the number of bytes
 * consumed. */
static void unpack_string_field(struct format_parser *f, const char *at, size_t left)
{
    lua_State *L = f->L;

    if (f->letter == 's') {
        /* strlen() is safe, because every Lua string ends with a zero byte. */
        f->size = strlen(at) + 1;
    } else if (f->size == 0) {
        if (lua_gettop(L) == UNPACK_ARGS || !lua_isnumber(L, -1))
            luaL_error(L, "format 'c0' needs a previous size");
        const lua_Number n = lua_tonumber(L, -1);
        luaL_argcheck(L, n > -1 && n < (lua_Number)left + 1, 2, "data string too short");
        f->size = (size_t)n;
        lua_pop(L, 1);
    }
    sandbox_charge_steps(L, f->size / BYTES_PER_STEP);
    if (f->size > left) luaL_error(L, "unfinished string in data");
    lua_pushlstring(L, at, f->size - (f->letter == 's'));
}

static int struct_unpack(lua_State *L)
{
    struct format_parser f = init_format_parser(L);
    size_t len;
    const char *data = luaL_checklstring(L, 2, &len);
    size_t offset = (size_t)luaL_optinteger(L, 3, 1);

    luaL_argcheck(L, offset > 0, 3, "offset must be 1 or greater");
    lua_settop(L, UNPACK_ARGS);
    for (offset--; parse_next_field(&f); offset += f.size) {
        offset += alignment_padding(&f, offset);
        luaL_argcheck(L, offset <= len && f.size <= len - offset, 2, "data string too short");
        luaL_checkstack(L, 2, "too many results");
        if (is_string_field(&f))
            unpack_string_field(&f, data + offset, len - offset);
        else if (f.letter != 'x')
            lua_pushnumber(L, unpack_number_field(&f, data + offset));
    }
    lua_pushinteger(L, (lua_Integer)(offset + 1));
    return lua_gettop(L) - UNPACK_ARGS;
}

int struct_open(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pack", struct_pack}, {"unpack", struct_unpack}, {"size", struct_size}, {NULL, NULL}};

    luaL_register(L, "struct", functions);
    return 0;
}
