/* SPDX-License-Identifier: Apache-2.0 */
/* struct - the library of that name in scripts of Redis: pack(), unpack() and size() of binary records.
 *
 *   > <     big-endian, little-endian      ![n]     align to n bytes        x     a byte of padding
 *   b B     1 byte, signed and unsigned    h H      2 bytes                 l L T 8 bytes
 *   i I[n]  n bytes, 4 by default          f d      float, double           s     a string and a zero
 *   c[n]    n bytes of a string; c0 packs all of it, and unpacks as many as the number before it says
 *
 * All work counts against the bounds of the box. */
#pragma once

#include <lua.h>

int struct_open(lua_State *L); /* a lua_CFunction: sets the global `struct` */
