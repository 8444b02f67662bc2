/* SPDX-License-Identifier: Apache-2.0 */
/* Completes the audit log lines of commands with their results.
 *
 * A command's result is its reply, which may come from another server, wait for a commit
 * or be replaced by an error. So the unfinished lines are attached to the pending reply,
 * and are written when that reply is final. A command in a transaction gets its element of
 * the reply to EXEC. Only the code of an error is recorded, because the text can contain
 * values. */
#pragma once

#include "route/pending_reply.h"

/* Special values for `element`, which is otherwise a command's position in the reply to EXEC. */
enum { AUDIT_ENTIRE_REPLY = -1, AUDIT_UNKNOWN_ELEMENT = -2 };

/* Appends an audit log line that still lacks its result to `lines`. The lines of one command must
 * be added in ascending order of `element`. */
void audit_results_add_line(struct buf *lines, int64_t element, struct bytes fields);
/* Writes the audit log lines of the command that the client has just started. If the reply is not
 * final yet, attaches the lines to the pending reply instead. `discarded` is the content of
 * c->discarded_reply. */
void audit_results_write_or_defer(struct server *s, struct client_ctx *c, struct bytes lines,
                                  struct bytes discarded);
/* Copies the client's latest reply to client_ctx.discarded_reply, before CLIENT REPLY
 * discards that reply. */
void audit_results_save_reply(const struct pending_reply *a);

enum audit_ending {
    AUDIT_REPLIED,  /* Each command has its own reply. */
    AUDIT_REPLACED, /* One error has replaced the replies of all commands. */
    AUDIT_ABANDONED /* There will be no reply. */
};
/* Writes and frees the lines in a->audit_lines, which must not be NULL. */
void audit_results_finish(struct server *s, struct pending_reply *a, enum audit_ending how);
