/* SPDX-License-Identifier: Apache-2.0 */
/* functions - the libraries of FUNCTION LOAD as items of the meta shard: "f/<name>", with the record of
 * script/functions.h.  Their view is not in struct meta but in struct scripts, where commands find it. */
#pragma once

#include "meta/meta.h"
#include "script/cache.h"

/* FUNCTION LOAD, RESTORE, DELETE and FLUSH at the meta leader: effects and a reply, or only an error. */
void meta_function_command(const struct meta *m, struct scripts *s,
                           const struct bytes *args, uint32_t n_args,
                           struct meta_change *out, struct reply *reply);
/* For each effect that meta_apply() has taken.  False: a record that this build cannot read. */
MUST_USE bool meta_function_apply(struct scripts *s, const struct effect *e);
