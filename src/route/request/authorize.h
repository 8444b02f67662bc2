/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the permissions of restricted users. Every denial of a command comes from
 * authorize_command() or from its equivalent for scripts, which share one function.
 *
 * The client's server checks each command before it starts (client/permission.h). That is
 * enough for a command that uses only the keys in its arguments. Scripts, SORT and key
 * listings also need the permissions during their evaluation (data/caller.h), which may
 * happen later and on another server. A request with such a command therefore carries a
 * copy of the user's name and rules, without passwords (forward.caller).
 *
 * The executing server uses only that copy and never looks the user up. So the result does
 * not depend on how far that server has applied the meta shard, and a retry carries the
 * same rules. A copy that cannot be decoded permits nothing.
 *
 * A command that has started finishes with the rules that it started with. Commands that
 * are still waiting when the user changes are checked again: see authorize_pending_requests() and
 * blocked_recheck_permissions(). */
#pragma once

#include "acl/viewer.h"
#include "data/caller.h"
#include "route/pending_reply.h"
#include "route/viewer.h"

/* Returns whether the client's user may run the command, whose arity must be valid. If not
 * and `why` is not NULL, adds the denial to the ACL log and appends the reason to `why`.
 * `database` is the database in which the command runs. */
MUST_USE bool authorize_command(struct server *s, const struct client_ctx *c, uint8_t database,
                                enum acl_log_context context, const struct command *command,
                                const struct bytes *args, uint32_t n_args, struct buf *why);
/* Works like authorize_command() for a read of the change feed. See acl_check_feed(). */
MUST_USE bool authorize_feed_read(struct server *s, const struct client_ctx *c,
                                  const struct command *command, const struct bytes *args,
                                  uint32_t n_args, struct buf *why);
/* Checks encoded commands with authorize_command(). If one is denied, writes a NOPERM error
 * to `reply` and returns false. */
MUST_USE bool authorize_encoded_commands(struct server *s, const struct client_ctx *c,
                                         uint8_t database, enum acl_log_context context,
                                         struct cursor commands, struct reply *reply);
/* Checks the client's unfinished requests after its ACL user has changed. Each waiting request
 * either fails or continues under the new rules. Returns false if the connection must be closed,
 * which is the only way to end a LOCK ACQUIRE that waits on another server and is no longer
 * permitted. */
MUST_USE bool authorize_pending_requests(struct server *s, struct client_ctx *c);

/* ---- what a client may see of other clients' keys ---- */

/* In these functions, `via` is the command whose output the client receives. Only the ACL selectors
 * that permit `via` are considered. With COMMAND_NONE, all selectors are considered. */

/* Returns whether a reply or message to the client may reveal the name or value of `key`. */
bool client_may_see_key_in(const struct client_ctx *c, struct acl_databases databases,
                           enum command_id via, struct bytes key, enum key_exposure exposure);
/* Works like client_may_see_key_in() for a key whose database is unknown. */
bool client_may_see_key(const struct client_ctx *c, enum command_id via, struct bytes key,
                        enum key_exposure exposure);
/* Returns whether the client may read every key of every database. */
bool client_may_see_all_keys(const struct client_ctx *c, enum command_id via);

/* ---- permissions for an evaluation ---- */

/* Returns the client's encoded ACL permissions, to be sent with a request (forward.caller). The
 * result is empty if the user is unrestricted, and is valid until the next call. */
struct bytes caller_encode_permissions(struct server *s, const struct client_ctx *c);
/* Works like caller_encode_permissions() for an internal request that only lists keys for the
 * client's `command`, such as the SCAN that implements KEYS. acl_user_encode_keys() determines
 * which keys the request may see. */
struct bytes caller_encode_key_permissions(struct server *s, const struct client_ctx *c,
                                           struct acl_databases databases,
                                           const struct command *command,
                                           const struct command *also);
/* These two functions return the ACL permissions for shard_request.caller, taken from a restricted
 * client or decoded from a request. `c` is used only to name the client in the ACL log, and may be
 * NULL for caller_decode_permissions(). The result is valid until the next call of either
 * function. */
const struct caller_permissions *caller_of_client(struct server *s, const struct client_ctx *c);
const struct caller_permissions *caller_decode_permissions(struct server *s,
                                                           const struct client_ctx *c,
                                                           uint8_t database, struct bytes encoded);
/* Removes a disconnected client from the permissions of suspended evaluations. */
void caller_remove_client(struct server *s, const struct client_ctx *c);
void caller_cache_free(struct server *s);
