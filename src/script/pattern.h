/* SPDX-License-Identifier: Apache-2.0 */
/* pattern - string.find, match, gmatch and gsub, as Lua 5.1 has them.
 *
 * Lua's own can take years over one call: each further `.-` in a pattern multiplies the time by the
 * length of the text.  Ours count what they look at as steps (sandbox_count()), and do not recurse. */
#pragma once

#include <lua.h>

int pattern_find(lua_State *L);
int pattern_match(lua_State *L);
int pattern_gmatch(lua_State *L);
int pattern_gsub(lua_State *L);
