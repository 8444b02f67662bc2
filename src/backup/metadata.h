/* SPDX-License-Identifier: Apache-2.0 */
/* Backs up and restores the parts of a cluster that belong to no keyspace: the function
 * libraries in the format of FUNCTION DUMP, and the users in the format of ACL DUMP. On
 * failure, functions return false and set the link's `error`. */
#pragma once

#include "libclient/cluster_link.h"

/* Appends the cluster's FUNCTION DUMP to `dump`. Appends nothing if there are no
 * libraries, or if the server is too old to support functions. */
MUST_USE bool metadata_dump_functions(struct cluster_link *l, struct buf *dump);
/* Restores all libraries in `dump` atomically. An existing library of the same name is an
 * error, unless `replace` is set or the cluster's libraries already equal the dump. */
MUST_USE bool metadata_restore_functions(struct cluster_link *l, const struct buf *dump,
                                         bool replace);

/* Appends the cluster's ACL DUMP to `dump`. Appends nothing if there are no users, if the
 * server is too old to support users, or if the connection's user may not run ACL DUMP.
 * Sets `is_denied` in the last case. */
MUST_USE bool metadata_dump_users(struct cluster_link *l, struct buf *dump, bool *is_denied);
/* Restores all users in `dump` atomically. An existing user of the same name is kept
 * unless `replace` is set, and a warning names each kept user that differs. With an empty
 * dump, only checks that the cluster would accept the command. */
MUST_USE bool metadata_restore_users(struct cluster_link *l, const struct buf *dump, bool replace);
/* Works like metadata_restore_users(), but prints nothing. Returns the array of the names of the
 * existing users that differ and were kept, or NULL on failure. */
const struct resp_value *metadata_add_users(struct cluster_link *l, const struct buf *dump,
                                            bool replace);
/* Deletes a user, if that user exists. */
MUST_USE bool metadata_delete_user(struct cluster_link *l, struct mem *mem, struct bytes name);
