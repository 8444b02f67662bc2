/* SPDX-License-Identifier: Apache-2.0 */
/* The `struct` library for Lua scripts, compatible with Redis: pack(), unpack() and
 * struct_size() for binary records. All work counts against the sandbox's limits. The format
 * letters are:
 *
 *    > <        big-endian, little-endian
 *    ![n]       align fields to at most n bytes
 *    x          one byte of padding
 *    b B        1-byte integer, signed and unsigned
 *    h H        2-byte integer
 *    l L T      8-byte integer
 *    i[n] I[n]  n-byte integer, 4 bytes by default
 *    f d        float, double
 *    s          zero-terminated string
 *    c[n]       n bytes of a string. c0 packs the whole string. When unpacking, c0
 *               takes the length from the preceding number. */
#pragma once

#include <lua.h>

/* Sets the Lua global `struct`. This is a lua_CFunction that returns no values. */
int struct_open(lua_State *L);
