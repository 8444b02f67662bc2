/* SPDX-License-Identifier: Apache-2.0 */
/* A shared Lua hides its private functions. This file implements those that internals.h declares
 * with Lua's public API. */
#include "base/check.h"
#include "script/internals.h"

const bool internals_is_lua_shared = true;

void *internals_intern_sampled(lua_State *L, const char *text, size_t len)
{
    lua_pushlstring(L, text, len);
    void *string = internals_string_of(lua_tostring(L, -1));
    lua_pop(L, 1);
    return string;
}

void *internals_resize_block(lua_State *L, void *old, size_t size_old, size_t size)
{
    void *ctx;
    const lua_Alloc resize = lua_getallocf(L, &ctx);
    void *block = resize(ctx, old, size_old, size);

    if (block == NULL && size > 0) internals_throw(L, LUA_ERRMEM);
    internals_memory(L)->used_bytes += size - size_old;
    return block;
}

void internals_collect_step(lua_State *L)
{
    const int step_size = lua_gc(L, LUA_GCSETSTEPMUL, INTERNALS_COLLECTION_STEP_SIZE);

    lua_gc(L, LUA_GCSTEP, 0);
    lua_gc(L, LUA_GCSETSTEPMUL, step_size);
}

void internals_throw(lua_State *L, int status)
{
    check(status == LUA_ERRMEM);
    internals_memory(L)->collect_at_bytes = SIZE_MAX; /* The next call must not collect. */
    (void)lua_newuserdata(L, INTERNALS_REFUSED_BYTES);
    check_failed("the allocator refuses the block", __FILE__, __LINE__);
}
