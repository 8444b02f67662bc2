/* SPDX-License-Identifier: Apache-2.0 */
/* The only code that depends on the private data structures of Lua 5.1.
 *
 * Lua keeps one copy of each string in a hash table, the string table. Lua's hash
 * function reads at most 32 bytes of a string. Long strings that differ only in the other
 * bytes collide, and creating n of them takes n * n comparisons. Lua's API offers no way
 * to change the hash function.
 *
 * The build therefore links Lua statically with `--wrap=luaS_newlstr`. Lua then creates
 * all strings through sandbox_create_string() in sandbox.c, which passes long strings to
 * internals_intern_string().
 *
 * The struct layouts are those of Lua 5.1.5, the final release of 5.1. internals_verify_layout()
 * checks them. */
#pragma once

#include <lua.h>
#include <stdbool.h>

/* Lua hashes every byte of a string that is shorter than this, and only a sample of the
 * bytes of a longer string. */
enum { INTERNALS_SAMPLED_LEN = 32 };

/* Returns the Lua string with this text, using Lua's original luaS_newlstr(), which
 * hashes only a sample of a long string's bytes. */
void *internals_intern_sampled(lua_State *L, const char *text,
                               size_t len) __asm__("__real_luaS_newlstr");

/* Returns the Lua string with this text, creating it if necessary. Unlike Lua's own
 * function, this hashes all bytes. Adds the length of each existing string that was
 * compared with the text to `*compared_bytes`. */
void *internals_intern_string(lua_State *L, const char *text, size_t len, size_t *compared_bytes);

/* Returns the number of slots, used or free, of the table at stack index `at`. */
size_t internals_table_capacity(lua_State *L, int at);

/* Describes a Lua instruction whose cost grows with the length of string operands. */
struct string_operation {
    /* True if the instruction compares its operands, false if it converts them to
     * numbers. */
    bool compares;
    /* The Lua VM registers that hold the instruction's operands, numbered from 1 as for
     * lua_getlocal(). Unused array elements are 0. */
    int registers[3];
};

/* Decodes the Lua instruction that runs next. Call this only from Lua's instruction count
 * hook. */
struct string_operation internals_decode_next_instruction(lua_State *L);

/* Aborts if Lua's strings or tables do not have the memory layout that internals.c
 * expects. This is a lua_CFunction. */
int internals_verify_layout(lua_State *L);
