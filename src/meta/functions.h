/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the libraries of FUNCTION LOAD in the meta shard. Each library is an item
 * "f/<name>" whose format script/functions.h defines. The in-memory copy is in struct
 * scripts, where commands look functions up, and not in struct meta. */
#pragma once

#include "meta/meta.h"
#include "script/cache.h"

/* Evaluates FUNCTION LOAD, RESTORE, DELETE or FLUSH on the leader of the meta shard. On
 * success, appends the metadata changes to `out` and writes a reply. On failure, writes
 * only an error reply. */
void meta_eval_function_command(const struct meta *m, struct script_cache *s,
                                const struct bytes *args, uint32_t n_args, struct meta_change *out,
                                struct reply *reply);
/* Updates the libraries in `s` for the committed metadata change `e`, which meta_apply()
 * has already accepted. Returns false if this release cannot read the library's
 * record. */
MUST_USE bool meta_apply_library_effect(struct script_cache *s, const struct effect *e);
