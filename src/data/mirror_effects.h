/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and emits the effects that a client has sent with MIRROR APPLY, or that a restore
 * has read from a continuous backup.
 *
 * The store trusts effects, because commands produce them from the stored state. An effect
 * that does not fit that state could stop every replica, again at each restart. So each
 * effect is compared with the state that the earlier effects have left, and is emitted only
 * if a command could have produced it there. */
#pragma once

#include "data/command.h"

struct mirror_effects {
    const struct command_call *call;
    /* Returns the reason why the effect may not change its key in this shard, or
     * ERROR_NONE. The argument is call->view->ctx. */
    enum error_code (*check_key)(void *ctx, const struct effect *e);
    /* Applies an effect on a lock, a fencing token or a request id (feed/portable_item.h), and
     * must validate its value. If this callback is NULL, such effects are refused. */
    enum error_code (*emit_portable)(void *ctx, const struct effect *e);
    /* An effect "conflicts" if its key is missing, has another type, or exists although the effect
     * creates it. A leader logs such effects after its storage engine has lost a key. If this flag
     * is set, they are applied as a follower would apply them. Otherwise they are refused.
     * The flag also admits the full feed of MODE multi, in which conflicts are normal: a string may
     * have siblings (multi/siblings.h), and a collection that becomes empty is deleted. */
    bool resolves_conflicts;
    uint64_t n_conflicts; /* The number of conflicts that were resolved. */
    bool has_flushed;     /* Set if the effects have deleted all earlier keys. */
};

/* Returns a cursor over the effects of a MIRROR APPLY, or an empty cursor for another command. */
static inline struct cursor mirror_effects_of_command(const struct command *c,
                                                      const struct bytes *args)
{
    return cursor_of(c->id == COMMAND_MIRROR_APPLY ? args[5] : BYTES_OF(""));
}

/* Reads the next effect, and returns the number of keys that a transaction must claim for it, or 0
 * at the end. A lock or a request id is claimed by its name. */
uint32_t mirror_effects_next_claims(struct cursor *in, struct bytes keys[2]);

/* Emits the encoded `effects` into the call's view. On an error, some effects may already
 * have been emitted, and the caller must undo the request. */
MUST_USE enum error_code mirror_effects_emit(struct mirror_effects *m, struct bytes effects);
