/* SPDX-License-Identifier: Apache-2.0 */
/* The `cmsgpack` library for Lua scripts, compatible with Redis: pack(), unpack(),
 * cmsgpack_unpack_one() and cmsgpack_unpack_limit().
 *
 * As in Redis, tables nested more than 16 levels deep are packed as nil, and the
 * MessagePack types bin and ext cannot be unpacked. All work counts against the sandbox's
 * limits. */
#pragma once

#include <lua.h>

/* Sets the Lua global `cmsgpack`. This is a lua_CFunction that returns no values. */
int msgpack_open(lua_State *L);
