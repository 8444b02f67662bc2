/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the side effects of a restore that depend on the backup, so that no server can know
 * them. Each function prints its warnings, and returns whether there were any. */
#pragma once

#include "libclient/cluster_link.h"

/* Warns if keyspace number `keyspace` of the backup is restored into an existing keyspace
 * whose `policy` allows other regions, or is too small for the keys. */
bool restore_warn_about_policy(const struct manifest *backup, uint32_t keyspace, const char *policy,
                               bool ignores_regions);
/* Warns if the users in the ACL DUMP payload `users` change the user `default`, or the user
 * as which the link has logged in. */
bool restore_warn_about_users(struct cluster_link *l, const struct buf *users, bool overwrite);
