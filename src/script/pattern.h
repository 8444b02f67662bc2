/* SPDX-License-Identifier: Apache-2.0 */
/* Replacements for the pattern matching functions of Lua 5.1.
 *
 * One call of Lua's original functions can run for years: each additional `.-` in a
 * pattern multiplies the time by the length of the text. The replacements count the bytes
 * that they examine as steps (sandbox_charge_steps()), and do not recurse. Each is a
 * lua_CFunction that returns the number of Lua results. */
#pragma once

#include <lua.h>

/* Implements string.find(). */
int pattern_find(lua_State *L);
/* Implements string.match(). */
int pattern_match(lua_State *L);
/* Implements string.gmatch(). */
int pattern_gmatch(lua_State *L);
/* Implements string.gsub(). */
int pattern_gsub(lua_State *L);
