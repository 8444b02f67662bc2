/* SPDX-License-Identifier: Apache-2.0 */
/* The only code that depends on the private data structures of Lua 5.1.
 *
 * Lua keeps one copy of each string in a hash table, the string table. Lua's hash
 * function reads at most 32 bytes of a string. Long strings that differ only in the other
 * bytes collide, and creating n of them takes n * n comparisons. Lua's API offers no way
 * to change the hash function.
 *
 * The default build therefore links Lua statically with `--wrap=luaS_newlstr`. Lua then creates
 * all strings through sandbox_create_string() in sandbox.c, which passes long strings to
 * internals_intern_string().
 *
 * `--wrap=luaC_step` likewise replaces the function that Lua calls when a garbage collection is
 * due. Lua does so only at points where all objects in use are reachable.
 *
 * The functions of a shared Lua cannot be replaced. sandbox.c then detects new strings and finished
 * collections afterwards. README.md lists the differences.
 *
 * The struct layouts are those of Lua 5.1.5, the final release of 5.1. internals_verify_layout()
 * checks them. */
#pragma once

#include <lua.h>
#include <stdint.h>

/* This is not a macro, so that the choice of the library recompiles no other file. */
extern const bool internals_is_lua_shared;

/* With a shared Lua, the allocator must refuse a block of at least this size. */
#define INTERNALS_REFUSED_BYTES (SIZE_MAX / 2)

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

/* Returns the Lua string that contains `text`, which is a result of lua_tostring(). */
void *internals_string_of(const char *text);
/* Returns the length of the string in Lua's most recent allocation, or 0 if that is no string. */
size_t internals_new_string_len(lua_State *L, const void *block, size_t size);

/* Returns whether the string table is large, and the next new string would make Lua double it. */
bool internals_is_string_table_full(lua_State *L);
/* Doubles the string table as Lua would, but calls report_work() for each bucket. */
void internals_grow_string_table(lua_State *L, void (*report_work)(lua_State *L, size_t work));
/* Lua's allocator, which counts the bytes and raises an error if it fails. */
void *internals_resize_block(lua_State *L, void *old, size_t size_old,
                             size_t size) __asm__("luaM_realloc_");

/* The part of Lua's global_State that decides when to collect garbage. */
struct vm_memory {
    size_t collect_at_bytes; /* Lua calls luaC_step() once `used_bytes` has reached this value. */
    size_t used_bytes;       /* Total size of all objects, including garbage. */
};

/* Lua's "step multiplier". One step of a collection then takes about a millisecond. */
enum { INTERNALS_COLLECTION_STEP_SIZE = 20000 };

struct vm_memory *internals_memory(lua_State *L);
/* Does the next part of a garbage collection, using Lua's original luaC_step(). */
void internals_collect_step(lua_State *L) __asm__("__real_luaC_step");
/* Returns whether a garbage collection has begun and is not finished. */
bool internals_is_collecting(lua_State *L);
/* Raises a Lua error. The status LUA_ERRMEM has the same effect as a failed allocation. */
[[noreturn]] void internals_throw(lua_State *L, int status) __asm__("luaD_throw");
/* Creates a string that the garbage collector never frees. */
void internals_pin_string(lua_State *L, const char *text);
/* Makes the garbage collector ignore `__mode`, so that a script cannot observe a collection. */
void internals_disable_weak_tables(lua_State *L);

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
/* Returns the register for the result of the next instruction if that is `..`, and otherwise 0. */
int internals_concat_register(lua_State *L);

/* Aborts if Lua's private structs do not have the memory layout that internals.c
 * expects. This is a lua_CFunction. */
int internals_verify_layout(lua_State *L);
