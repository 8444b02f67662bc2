/* SPDX-License-Identifier: Apache-2.0 */
/* internals - the only code that knows the private data structures of Lua 5.1.
 *
 * Lua keeps one copy of each string in a hash table, the string table.  Its hash function reads at
 * most 32 bytes of a string.  Long strings that differ only in the other bytes collide, and creating
 * n of them takes n * n comparisons.  Lua's API offers no way to change the hash function.
 *
 * The build therefore links Lua statically with `--wrap=luaS_newlstr`.  Lua then creates all strings
 * through sandbox_create_string() in sandbox.c, which passes the long ones to internals_intern().
 *
 * The layouts are those of Lua 5.1.5, the final release of 5.1.  internals_verify() checks them. */
#pragma once

#include <lua.h>
#include <stdbool.h>

enum { INTERNALS_SAMPLED_LEN = 32 }; /* Lua hashes every byte of a shorter string */

/* Lua's own luaS_newlstr(). */
void *internals_intern_sampled(lua_State *L, const char *text,
                               size_t len) __asm__("__real_luaS_newlstr");

/* Returns the Lua string with this text, creating it if necessary.  All bytes are hashed.  Adds the
 * bytes of each existing string that was compared with the text to `*compared_bytes`. */
void *internals_intern(lua_State *L, const char *text, size_t len,
                       size_t *compared_bytes);

/* Returns the number of slots, used or free, of the table at stack index `at`. */
size_t internals_table_slots(lua_State *L, int at);

/* An instruction that reads its operands in full if they are strings. */
struct string_operation {
    bool compares;    /* otherwise it converts them to numbers */
    int registers[3]; /* numbered from 1, as for lua_getlocal(); 0: none */
};

/* Decodes the instruction that runs next.  Only a count hook may call this function. */
struct string_operation internals_next_operation(lua_State *L);

/* A lua_CFunction that aborts if Lua's strings or tables do not have the expected layout. */
int internals_verify(lua_State *L);
