/* SPDX-License-Identifier: Apache-2.0 */
/* output - a string that a library function builds, in the memory of the box.
 *
 *     struct output out = output_new(L);        it takes one slot of the stack
 *     output_put(&out, bytes, len);
 *     return output_push(&out);
 *
 * Unlike luaL_Buffer it leaves the top of the stack to its user, who walks tables there. */
#pragma once

#include <lua.h>

struct output {
    lua_State *L;
    int slot;
    char *at;
    size_t len, cap;
};

struct output output_new(lua_State *L);
char *output_extend(struct output *out, size_t more); /* the new bytes, not yet set */
void output_put(struct output *out, const void *bytes, size_t len);
int output_push(const struct output *out); /* 1, for a lua_CFunction to return */
