/* SPDX-License-Identifier: Apache-2.0 */
/* The Lua standard library inside a sandbox. Lua's original functions are kept where they
 * are deterministic and their run time is limited. The other functions are replaced or
 * omitted. */
#pragma once

#include <lua.h>

/* Replaces the Lua globals with the deterministic library. This is a lua_CFunction. */
int library_open_deterministic(lua_State *L);
/* Adds the standard functions that are safe but not deterministic, such as next() and
 * math.sin(). Call this lua_CFunction after library_open_deterministic(), and only for scripts that
 * run on a single server (EVAL and FCALL). */
int library_open_nondeterministic(lua_State *L);
