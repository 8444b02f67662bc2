/* SPDX-License-Identifier: Apache-2.0 */
/* The HOTKEYS command, which reports the keys that cost this server the most CPU time and network
 * bytes. data/usage/hotkeys.h adds up the measurements. */
#pragma once

#include "route/pending_reply.h"

/* These execute HOTKEYS START, STOP, GET and RESET. GET leaves out the keys that the client may not
 * read. */
void hotkeys_start_command(struct server *s, const struct client_ctx *c, const struct bytes *args,
                           uint32_t n_args, struct reply *r);
void hotkeys_stop_command(struct server *s, struct reply *r);
void hotkeys_get_command(const struct server *s, const struct client_ctx *c, struct reply *r);
void hotkeys_reset_command(struct server *s, struct reply *r);
/* Stops the tracking when its DURATION has passed. Called periodically. */
void hotkeys_on_sweep(struct server *s);
/* Appends the lines of the INFO section hotkeys. */
void hotkeys_write_info(const struct server *s, struct buf *out);
