/* SPDX-License-Identifier: Apache-2.0 */
/* A string builder that allocates Lua userdata; see string_builder.h. */
#include "script/string_builder.h"

#include <string.h>

enum { INITIAL_CAP = 64 };

struct string_builder string_builder_new(lua_State *L)
{
    char *at = lua_newuserdata(L, INITIAL_CAP);

    return (struct string_builder){
        .L = L, .stack_index = lua_gettop(L), .at = at, .cap = INITIAL_CAP};
}

char *string_builder_extend(struct string_builder *out, size_t n_bytes)
{
    if (out->cap - out->len < n_bytes) {
        out->cap = (out->cap + n_bytes) * 2;
        out->at = memcpy(lua_newuserdata(out->L, out->cap), out->at, out->len);
        lua_replace(out->L, out->stack_index);
    }
    out->len += n_bytes;
    return out->at + out->len - n_bytes;
}

void string_builder_append(struct string_builder *out, const void *bytes, size_t len)
{
    memcpy(string_builder_extend(out, len), bytes, len);
}

int string_builder_push_result(const struct string_builder *out)
{
    lua_pushlstring(out->L, out->at, out->len);
    return 1;
}
