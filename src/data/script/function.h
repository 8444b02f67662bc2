/* SPDX-License-Identifier: Apache-2.0 */
/* function - libraries as clients give them: the code of FUNCTION LOAD, the payload of FUNCTION RESTORE.
 *
 *   function_load.c    runs a library's code, which registers its functions
 *   function.c         FUNCTION LIST, STATS and DUMP, and the reader of a dump
 *   meta/functions.c   LOAD, RESTORE, DELETE and FLUSH, as changes of the meta shard
 *   script.c           FCALL
 *
 * A dump is Redis': for each library the byte 245 and its code as a string, then the tail of dump.h.
 *
 * Errors    false or NULL, and Redis' sentence in `why`; `set` may have got some libraries by then */
#pragma once

#include "script/cache.h"

#define FUNCTION_SOURCE "user_function" /* errors begin with it, and the line */

/* The library joins `set`, which must not have its name or that of one of its functions. */
MUST_USE bool function_load(struct scripts *s, struct bytes code, struct functions *set,
                            struct buf *why);
/* The same for all of a dump. */
MUST_USE bool function_undump(struct scripts *s, struct bytes payload,
                              struct functions *set, struct buf *why);
/* Whether the set has none of these functions of a record. */
MUST_USE bool function_names_free(struct cursor functions, const struct functions *set,
                                  struct buf *why);
/* Whether a set may have so many libraries, of so many bytes. */
MUST_USE bool function_room(uint32_t libraries, size_t bytes, struct buf *why);

/* The box in which the library's code has run; and in a run there, one of its functions. */
struct sandbox *function_sandbox(struct scripts *s, struct library *library,
                                 struct buf *why);
void function_push(lua_State *L, struct bytes name);
