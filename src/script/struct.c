/* SPDX-License-Identifier: Apache-2.0 */
/* The Lua `struct` library. struct.h lists the format letters. */
#include "script/struct.h"

#include <lauxlib.h>

#include "base/bytes.h"
#include "script/output.h"
#include "script/sandbox.h"

enum { INTEGER_BYTES_MAX = 32, BYTES_PER_STEP = 8, STEPS_PER_LETTER = 4 };

/* ---- formats ---- */

struct format {
    lua_State *L;
    const char *at;
    bool big_endian;
    size_t align;
    char letter; /* Format letter of the current field. */
    size_t size;
};

static struct format format_of(lua_State *L)
{
    size_t len;
    const char *text = luaL_checklstring(L, 1, &len);

    sandbox_count(L, len * STEPS_PER_LETTER);
    return (struct format){.L = L, .at = text, .align = 1};
}

static size_t take_digits(struct format *f, size_t absent)
{
    const char *first = f->at;
    size_t n = 0;

    for (; *f->at >= '0' && *f->at <= '9'; f->at++) {
        n = n * 10 + (size_t)(*f->at - '0');
        if (n > INT32_MAX) luaL_error(f->L, "integral size overflow");
    }
    return f->at > first ? n : absent;
}

static void take_setting(struct format *f)
{
    if (f->letter == '!') {
        f->align = take_digits(f, sizeof(double));
        if (f->align == 0 || (f->align & (f->align - 1)) != 0)
            luaL_error(f->L, "alignment %d is not a power of 2", (int)f->align);
    } else if (f->letter == '>' || f->letter == '<') {
        f->big_endian = f->letter == '>';
    } else if (f->letter != ' ') {
        luaL_argerror(f->L, 1, lua_pushfstring(f->L, "invalid format option '%c'", f->letter));
    }
}

static bool next_field(struct format *f)
{
    static const char letters[] = "scxbBhHiIflLTd";
    static const uint8_t sizes[] = {0, 1, 1, 1, 1, 2, 2, 4, 4, 4, 8, 8, 8, 8};

    while (*f->at != 0) {
        f->letter = *f->at++;
        const char *known = strchr(letters, f->letter);
        if (known == NULL) {
            take_setting(f);
            continue;
        }
        f->size = sizes[known - letters];
        if (strchr("ciI", f->letter) != NULL) f->size = take_digits(f, f->size);
        if (f->letter != 'c' && f->size > INTEGER_BYTES_MAX)
            luaL_error(f->L, "integral size %d is larger than limit of %d", (int)f->size,
                       INTEGER_BYTES_MAX);
        return true;
    }
    return false;
}

static bool is_string(const struct format *f)
{
    return f->letter == 'c' || f->letter == 's';
}

static size_t padding(const struct format *f, size_t offset)
{
    const size_t unit = f->size < f->align ? f->size : f->align;

    return unit == 0 || is_string(f) ? 0 : (unit - (offset & (unit - 1))) & (unit - 1);
}

/* Returns the offset of the i-th least significant byte within the current field. */
static size_t place(const struct format *f, size_t i)
{
    return f->big_endian ? f->size - 1 - i : i;
}

static int size(lua_State *L)
{
    struct format f = format_of(L);
    size_t sum = 0;

    while (next_field(&f)) {
        luaL_argcheck(L, f.letter != 's', 1, "option 's' has no fixed size");
        luaL_argcheck(L, f.letter != 'c' || f.size > 0, 1, "option 'c0' has no fixed size");
        sum += padding(&f, sum) + f.size;
    }
    lua_pushnumber(L, (lua_Number)sum);
    return 1;
}

/* ---- pack ---- */

/* Returns the bits to pack for `n` in the current field. C leaves out-of-range
 * conversions undefined, so this function reproduces the results of Redis on x86-64. */
static uint64_t bits_of(const struct format *f, double n)
{
    const float single = (float)n;

    if (f->letter == 'f') return load_u32le((const uint8_t *)&single);
    if (f->letter == 'd') return load_u64le((const uint8_t *)&n);
    if (n >= 0) return n < 0x1p64 ? (uint64_t)n : 0;
    return (uint64_t)(n >= -0x1p63 ? (int64_t)n : INT64_MIN);
}

static void put_number(struct output *out, const struct format *f, int arg)
{
    uint64_t bits = bits_of(f, luaL_checknumber(f->L, arg));
    char *to = output_extend(out, f->size);

    for (size_t i = 0; i < f->size; i++, bits >>= 8)
        to[place(f, i)] = (char)bits;
}

static void put_string(struct output *out, const struct format *f, int arg)
{
    size_t len;
    const char *text = luaL_checklstring(f->L, arg, &len);

    /* Redis reports this error for the argument number after the string, so `arg + 1` is
     * deliberate. */
    luaL_argcheck(f->L, len >= f->size, arg + 1, "string too short");
    if (f->size > 0) len = f->size;
    sandbox_count(f->L, len / BYTES_PER_STEP);
    output_put(out, text, len + (f->letter == 's'));
}

static int pack(lua_State *L)
{
    struct format f = format_of(L);
    int arg = 2;

    /* Make a missing argument read as nil, and not as the output buffer that is pushed
     * next. */
    lua_pushnil(L);
    struct output out = output_new(L);
    while (next_field(&f)) {
        const size_t zeros = f.letter == 'x' ? 1 : padding(&f, out.len);
        memset(output_extend(&out, zeros), 0, zeros);
        if (is_string(&f))
            put_string(&out, &f, arg++);
        else if (f.letter != 'x')
            put_number(&out, &f, arg++);
    }
    return output_push(&out);
}

/* ---- unpack ---- */

/* Stack slots for the arguments of unpack(). The results are pushed after them. */
enum { UNPACK_ARGS = 3 };

static lua_Number number_at(const struct format *f, const char *at)
{
    const size_t width = f->size < sizeof(uint64_t) ? f->size : sizeof(uint64_t);
    const size_t unused = 64 - 8 * width;
    uint64_t bits = 0;
    float single;
    double n;

    for (size_t i = 0; i < width; i++)
        bits |= (uint64_t)(uint8_t)at[place(f, i)] << 8 * i;
    memcpy(&single, &bits, sizeof single);
    memcpy(&n, &bits, sizeof n);
    if (f->letter == 'f') return (double)single;
    if (f->letter == 'd') return n;
    if (f->letter < 'a' || width == 0) return (lua_Number)bits;
    return (lua_Number)((int64_t)(bits << unused) >> unused);
}

/* Unpacks and pushes a string field (`s` or `c`). Sets `f->size` to the number of bytes
 * consumed. */
static void push_string(struct format *f, const char *at, size_t left)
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
    sandbox_count(L, f->size / BYTES_PER_STEP);
    if (f->size > left) luaL_error(L, "unfinished string in data");
    lua_pushlstring(L, at, f->size - (f->letter == 's'));
}

static int unpack(lua_State *L)
{
    struct format f = format_of(L);
    size_t len;
    const char *data = luaL_checklstring(L, 2, &len);
    size_t offset = (size_t)luaL_optinteger(L, 3, 1);

    luaL_argcheck(L, offset > 0, 3, "offset must be 1 or greater");
    lua_settop(L, UNPACK_ARGS);
    for (offset--; next_field(&f); offset += f.size) {
        offset += padding(&f, offset);
        luaL_argcheck(L, offset <= len && f.size <= len - offset, 2, "data string too short");
        luaL_checkstack(L, 2, "too many results");
        if (is_string(&f))
            push_string(&f, data + offset, len - offset);
        else if (f.letter != 'x')
            lua_pushnumber(L, number_at(&f, data + offset));
    }
    lua_pushinteger(L, (lua_Integer)(offset + 1));
    return lua_gettop(L) - UNPACK_ARGS;
}

int struct_open(lua_State *L)
{
    static const luaL_Reg functions[] = {
        {"pack", pack}, {"unpack", unpack}, {"size", size}, {NULL, NULL}};

    luaL_register(L, "struct", functions);
    return 0;
}
