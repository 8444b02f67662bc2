/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the Lua libraries `cmsgpack` and `struct`. The input is used as MessagePack, and
 * also as a `struct` format followed by a zero byte and data. Unpacked values must pack
 * again, and must not grow in a further round trip. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "script/msgpack.h"
#include "script/sandbox.h"
#include "script/struct.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char program[] =
    "local input = ...\n"
    "local format, data = input:match('^(%Z*)%z?(.*)')\n"
    "local fixed, size = pcall(struct.size, format)\n"
    "local packed, record = pcall(function()\n"
    "    return struct.pack(format, struct.unpack(format, data)) end)\n"
    "if fixed and packed and #record ~= size then return false end\n"
    "local function again(text) return cmsgpack.pack(cmsgpack.unpack(text)) end\n"
    /* The first round trip truncates deeply nested tables, and the second drops their
     * keys. */
    "local plain = again(again(input))\n"
    "return #again(plain) <= #plain";

static int run_program(lua_State *L)
{
    const struct bytes *input = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, "program");
    lua_pushlstring(L, (const char *)input->at, input->len);
    lua_call(L, 1, 1);
    check(lua_toboolean(L, -1));
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    /* Long inputs reach both the step limit and the memory limit. */
    const struct sandbox_limits limits = {100 * 1000, 1 << 20, 0};
    struct mem mem = mem_for_test();
    struct sandbox *sandbox = sandbox_new(&mem, false);
    struct buf error = buf_new(&mem);
    struct bytes input = {data, size};

    sandbox_add_globals(sandbox, msgpack_open);
    sandbox_add_globals(sandbox, struct_open);
    check(sandbox_compile(sandbox, "program", bytes_of_str(program), &error));
    check(sandbox_run(sandbox, limits, run_program, &input, &error) || error.len > 0);
    sandbox_free(sandbox);
    buf_free(&error);
    check(mem.used == 0);
    return 0;
}
