/* SPDX-License-Identifier: Apache-2.0 */
/* How much of the keys and commands of other clients a client may see. */
#pragma once

#include "acl/viewer.h"
#include "data/caller.h"
#include "route/pending_reply.h"

/* Returns the client as the viewer of a private text that may concern any key. */
static inline struct viewer client_viewer(const struct client_ctx *c, enum command_id via)
{
    return c->is_restricted ? acl_viewer(c->user, via != COMMAND_NONE ? command_by_id(via) : NULL)
                            : (struct viewer){SEES_VALUES};
}

/* Returns the client as the viewer of another client's command. `via` must not be COMMAND_NONE. */
static inline struct viewer client_viewer_of_command(const struct client_ctx *c,
                                                     enum command_id via, const struct bytes *args,
                                                     uint32_t n_args)
{
    return c->is_restricted ? acl_viewer_of_command(c->user, command_by_id(via), args, n_args)
                            : (struct viewer){SEES_VALUES};
}
