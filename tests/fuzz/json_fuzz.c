/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the Lua library `cjson`. If the input can be decoded and encoded, a second round
 * trip must give a text of the same length. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "script/json.h"
#include "script/sandbox.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Calls a `cjson` function, and replaces the argument on top of the Lua stack with the
 * result. */
static void call_cjson(lua_State *L, const char *function)
{
    lua_getglobal(L, "cjson");
    lua_getfield(L, -1, function);
    lua_remove(L, -2);
    lua_insert(L, -2);
    lua_call(L, 1, 1);
}

static int check_round_trip(lua_State *L)
{
    const struct bytes *text = lua_touserdata(L, 1);

    lua_pushlstring(L, (const char *)text->at, text->len);
    call_cjson(L, "decode");
    call_cjson(L, "encode");
    const size_t len = lua_objlen(L, -1);
    call_cjson(L, "decode");
    call_cjson(L, "encode");
    /* Compare only the lengths, because the order of keys may differ. */
    check(lua_objlen(L, -1) == len);
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct sandbox_limits limits = {100 * 1000 * 1000, 1 << 30, 0};
    struct mem mem = mem_for_test();
    struct sandbox *sandbox = sandbox_new(&mem, false);
    struct buf error = buf_new(&mem);
    struct bytes text = {data, size};

    sandbox_add_globals(sandbox, cjson_open);
    const bool done = sandbox_run(sandbox, limits, check_round_trip, &text, &error);
    check(done || error.len > 0);
    sandbox_free(sandbox);
    buf_free(&error);
    check(mem.used == 0);
    return 0;
}
