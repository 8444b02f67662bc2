/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the side effects of a restore on the users. They depend on the backup, so no server can
 * know them. */
#pragma once

#include "libclient/cluster_link.h"

/* Warns if the users in the ACL DUMP payload `users` change the user `default`, or the user
 * as which the link has logged in. Returns whether there was a warning. */
bool restore_warn_about_users(struct cluster_link *l, const struct buf *users, bool overwrite);
