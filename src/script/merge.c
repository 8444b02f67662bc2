/* SPDX-License-Identifier: Apache-2.0 */
/* Compiles and runs the Lua merge functions of CONFLICT merge; see merge.h. */
#include "script/merge.h"

#include <lauxlib.h>

#include "script/internals.h"
#include "script/sandbox.h"

/* The Lua chunk name. Error messages start with this name and a line number. */
#define CHUNK_NAME "merge"

struct merge_function {
    struct mem *mem;
    struct sandbox *sandbox;
    bool legacy, collects;
};

struct merge_args {
    struct bytes key;
    const struct bytes *values;
    uint32_t n;
    struct buf *out;
};

struct merge_function *merge_function_new(struct mem *mem, struct bytes text, bool legacy,
                                          struct buf *why)
{
    if (text.len > MERGE_TEXT_MAX) {
        buf_putf(why, CHUNK_NAME ": script too long: at most %d bytes", MERGE_TEXT_MAX);
        return NULL;
    }
    struct merge_function *m = mem_alloc(mem, sizeof *m);
    *m = (struct merge_function){mem, sandbox_new(mem, legacy), legacy, !legacy};
    if (sandbox_compile(m->sandbox, CHUNK_NAME, text, why)) return m;
    merge_function_free(m);
    return NULL;
}

bool merge_function_is_legacy(const struct merge_function *m)
{
    return m->legacy;
}

void merge_function_set_collection(struct merge_function *m, bool collects)
{
    m->collects = collects;
}

void merge_function_free(struct merge_function *m)
{
    if (m == NULL) return;
    sandbox_free(m->sandbox);
    mem_free(m->mem, m, sizeof *m);
}

static void push_bytes(lua_State *L, struct bytes b)
{
    lua_pushlstring(L, (const char *)b.at, b.len);
}

static int call_merge_script(lua_State *L)
{
    const struct merge_args *r = lua_touserdata(L, 1);
    size_t len;

    internals_disable_weak_tables(L);
    lua_createtable(L, (int)r->n, 0);
    for (uint32_t i = 0; i < r->n; i++) {
        push_bytes(L, r->values[i]);
        lua_rawseti(L, -2, (int)i + 1);
    }
    lua_setglobal(L, "values");
    push_bytes(L, r->key);
    lua_setglobal(L, "key");

    lua_getfield(L, LUA_REGISTRYINDEX, CHUNK_NAME);
    lua_call(L, 0, 1);
    if (!lua_isstring(L, -1))
        return luaL_error(L, CHUNK_NAME ": must return a string or a number, not %s",
                          luaL_typename(L, -1));
    const char *text = lua_tolstring(L, -1, &len);
    buf_put(r->out, text, len);
    return 0;
}

bool merge_function_run(struct merge_function *m, struct bytes key, const struct bytes *values,
                        uint32_t n, struct buf *out, struct buf *why)
{
    struct merge_args r = {key, values, n, out};
    struct sandbox_limits limits = {.steps = MERGE_STEPS_MAX, .bytes = MERGE_BYTES_MAX + key.len};
    const size_t before = out->len;

    for (uint32_t i = 0; i < n; i++)
        limits.bytes += values[i].len;
    /* Raise the instruction limit in proportion to the input size, so that the Lua
     * function can copy and parse values of any length. */
    if (!m->legacy)
        limits.steps += (limits.bytes - MERGE_BYTES_MAX) / SANDBOX_PARSED_BYTES_PER_STEP * 2;
    /* Collect only at the limit, so that a run that succeeds without collections stays the same. */
    if (m->collects) limits.collect_after_bytes = limits.bytes;
    if (sandbox_run(m->sandbox, limits, call_merge_script, &r, why)) return true;
    out->len = before; /* A collection can still stop the run after the script has returned. */
    return false;
}
