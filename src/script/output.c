/* SPDX-License-Identifier: Apache-2.0 */
/* A string builder that allocates Lua userdata; see output.h. */
#include "script/output.h"

#include <string.h>

enum { FIRST_BYTES = 64 };

struct output output_new(lua_State *L)
{
    char *at = lua_newuserdata(L, FIRST_BYTES);

    return (struct output){.L = L, .slot = lua_gettop(L), .at = at, .cap = FIRST_BYTES};
}

char *output_extend(struct output *out, size_t more)
{
    if (out->cap - out->len < more) {
        out->cap = (out->cap + more) * 2;
        out->at = memcpy(lua_newuserdata(out->L, out->cap), out->at, out->len);
        lua_replace(out->L, out->slot);
    }
    out->len += more;
    return out->at + out->len - more;
}

void output_put(struct output *out, const void *bytes, size_t len)
{
    memcpy(output_extend(out, len), bytes, len);
}

int output_push(const struct output *out)
{
    lua_pushlstring(out->L, out->at, out->len);
    return 1;
}
