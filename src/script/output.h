/* SPDX-License-Identifier: Apache-2.0 */
/* A string builder for Lua library functions. The buffer is a Lua userdata, so the buffer
 * counts against the sandbox's memory limit.
 *
 *      struct output out = output_new(L);
 *      output_put(&out, bytes, len);
 *      return output_push(&out);
 *
 * Unlike luaL_Buffer, the builder uses one fixed stack slot. The caller can therefore use
 * the top of the stack to traverse tables. */
#pragma once

#include <lua.h>

struct output {
    lua_State *L;
    int slot;
    char *at;
    size_t len, cap;
};

/* Returns an empty builder, and pushes the userdata that holds the buffer. */
struct output output_new(lua_State *L);
/* Appends `more` uninitialized bytes and returns a pointer to them. */
char *output_extend(struct output *out, size_t more);
/* Appends `len` bytes. */
void output_put(struct output *out, const void *bytes, size_t len);
/* Pushes the contents as a Lua string. Returns 1, the result count for a
 * lua_CFunction. */
int output_push(const struct output *out);
