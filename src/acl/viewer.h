/* SPDX-License-Identifier: Apache-2.0 */
/* Decides what a user may see of the keys of other clients in a report, such as SLOWLOG GET.
 *
 * The user sees a key's name if one selector permits the report's command `via` and may read the
 * key. `via` may be NULL for any selector. A key pattern alone does not reveal values: the user
 * must also be able to read the key's whole value, with GET, HGETALL or the like. Reports
 * do not record the database of a key, so only selectors that allow all databases count. */
#pragma once

#include "acl/check.h"
#include "base/private_text.h"

/* Returns the viewer for a text that may concern any key. */
struct viewer acl_viewer(const struct acl_user *user, const struct command *via);
/* Returns the viewer for the arguments of one command. If the command has no keys, or can access
 * keys that are not among its arguments, the result is that of acl_viewer(). */
struct viewer acl_viewer_of_command(const struct acl_user *user, const struct command *via,
                                    const struct bytes *args, uint32_t n_args);
