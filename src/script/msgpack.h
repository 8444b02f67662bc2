/* SPDX-License-Identifier: Apache-2.0 */
/* msgpack - `cmsgpack` as scripts of Redis use it: pack(), unpack(), unpack_one(), unpack_limit().
 *
 * As in Redis, tables below the 16th level are packed as nil, and the types bin and ext are not read.
 * All work counts against the bounds of the box. */
#pragma once

#include <lua.h>

int msgpack_open(lua_State *L); /* a lua_CFunction: sets the global `cmsgpack` */
