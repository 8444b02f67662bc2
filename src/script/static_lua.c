/* SPDX-License-Identifier: Apache-2.0 */
/* A build with a static Lua links this file instead of shared_lua.c; see internals.h. */
#include "script/internals.h"

const bool internals_is_lua_shared = false;
