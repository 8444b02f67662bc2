/* SPDX-License-Identifier: Apache-2.0 */
/* A string builder for Lua library functions. The buffer is a Lua userdata, so the buffer
 * counts against the sandbox's memory limit.
 *
 *      struct string_builder out = string_builder_new(L);
 *      string_builder_append(&out, bytes, len);
 *      return string_builder_push_result(&out);
 *
 * Unlike luaL_Buffer, the builder uses one fixed stack slot. The caller can therefore use
 * the top of the stack to traverse tables. */
#pragma once

#include <lua.h>

struct string_builder {
    lua_State *L;
    int stack_index;
    char *at;
    size_t len, cap;
};

/* Returns an empty builder, and pushes the userdata that holds the buffer. */
struct string_builder string_builder_new(lua_State *L);
/* Appends `n_bytes` uninitialized bytes and returns a pointer to them. */
char *string_builder_extend(struct string_builder *out, size_t n_bytes);
/* Appends `len` bytes. */
void string_builder_append(struct string_builder *out, const void *bytes, size_t len);
/* Pushes the contents as a Lua string. Returns 1, the result count for a
 * lua_CFunction. */
int string_builder_push_result(const struct string_builder *out);
