/* SPDX-License-Identifier: Apache-2.0 */
/* json - `cjson` as scripts of Redis use it: encode(), decode(), null, the settings, and new().
 *
 * It answers and refuses in the words of lua-cjson, which Redis has.  That one is not used here: it
 * takes memory that the box can neither count nor put back, and writes a table that is in itself many
 * times over until there is none left. */
#pragma once

#include <lua.h>

int json_open(lua_State *L); /* a lua_CFunction: sets the global `cjson` */
