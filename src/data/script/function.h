/* SPDX-License-Identifier: Apache-2.0 */
/* Loads libraries of Lua functions from the code of FUNCTION LOAD or the payload of
 * FUNCTION RESTORE. The related files are:
 *
 *   function_load.c   runs a library's code, which registers its functions
 *   function.c        FUNCTION LIST, STATS and DUMP, and the decoder for dumps
 *   meta/functions.c  LOAD, RESTORE, DELETE and FLUSH, which change cluster metadata
 *   script.c          FCALL
 *
 * A dump has Redis' format: for each library, the byte 245 and the code as a string, and
 * finally the version and checksum (dump.h).
 *
 * On failure, these functions return false or NULL and append the error text to `why`.
 * Some libraries may already have been added to `set` by then. */
#pragma once

#include "script/cache.h"
#include "script/sandbox.h"

#define FUNCTION_CHUNK_NAME "user_function" /* The source name in Lua error messages. */

/* Runs a library's code and adds the library to `set`. Fails if `set` already has a
 * library or a function of the same name. */
MUST_USE bool function_load_library(struct script_cache *s, struct bytes code,
                                    struct library_set *set, struct buf *why);
/* Works like function_load_library() for every library in a dump. */
MUST_USE bool function_restore_libraries(struct script_cache *s, struct bytes payload,
                                         struct library_set *set, struct buf *why);
/* Returns whether `set` has no function with the same name as any of the encoded
 * `functions`. */
MUST_USE bool function_names_are_unused(struct cursor functions, const struct library_set *set,
                                        struct buf *why);
/* Returns whether a server may hold this many function libraries with a total size of
 * `bytes`. If not, appends the error text to `why`. */
MUST_USE bool function_check_library_limits(uint32_t libraries, size_t bytes, struct buf *why);

/* Returns the Lua sandbox in which the library's code has run, creating it on first use and
 * while the previous one is borrowed. Returns NULL on failure. */
struct sandbox *function_library_sandbox(struct script_cache *s, struct function_library *library,
                                         struct buf *why);
/* Pushes the registered function with this name onto the stack of a library's sandbox. */
void function_push_callback(lua_State *L, struct bytes name);
