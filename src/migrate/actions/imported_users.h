/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the source's users to sennit, and remembers which users the import has created. Only those
 * "imported" users are ever replaced or deleted. The record (apply/provenance.h) is:
 *
 *    u8 whether a switch has ended the import, then for each imported user:
 *    blob name, u64 created (meta/users.h), u64 hash of the definition that the import wrote last
 *
 * The revision `created` shows whether the operator has deleted the user and created another one
 * of that name. An entry is stored before its user is created, with `created` 0. Such an entry
 * matches a user that has the entry's definition. */
#pragma once

#include "migrate/apply/apply.h"

struct imported_users {
    struct applier *applier;
    struct cluster_link *link;
    bool is_available; /* The record and sennit's users can be read. */
    bool has_ended;
    struct buf entries;
    struct buf existing; /* sennit's ACL DUMP. */
    /* The names of the users that imported_users_write() has changed, one per line. */
    struct buf created, replaced, deleted;
};

struct user_changes {
    bool creates, replaces, deletes;
};

/* The functions print an error and return false on failure. */

/* Reads the record and sennit's users. Call imported_users_close() even after a failure. */
MUST_USE bool imported_users_open(struct imported_users *u, struct cluster_link *link,
                                  const struct import_options *options, struct mem *mem);
void imported_users_close(struct imported_users *u);
/* Returns whether sennit has an imported user of that name. */
bool imported_users_contain(const struct imported_users *u, struct bytes name);
/* Creates, replaces and deletes the imported users as `allowed`, so that they equal `wanted`, which
 * is a record of meta/users.h. A user that the source has not changed keeps the operator's changes.
 * Requires `is_available`. */
MUST_USE bool imported_users_write(struct imported_users *u, struct bytes wanted,
                                   struct user_changes allowed);
/* Stores whether a switch has ended the import. */
MUST_USE bool imported_users_set_ended(struct imported_users *u, bool has_ended);
