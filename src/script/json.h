/* SPDX-License-Identifier: Apache-2.0 */
/* The `cjson` library for Lua scripts: encode(), decode(), null, the settings functions
 * and new().
 *
 * Results and error texts match lua-cjson, the library that Redis uses. sennit cannot use
 * lua-cjson itself, because lua-cjson allocates memory that the sandbox can neither count
 * nor reset. On a table that contains itself many times, lua-cjson keeps writing until
 * the machine runs out of memory. */
#pragma once

#include <lua.h>

/* Sets the Lua global `cjson`. This is a lua_CFunction that returns no values. */
int cjson_open(lua_State *L);
