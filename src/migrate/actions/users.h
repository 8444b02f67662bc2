/* SPDX-License-Identifier: Apache-2.0 */
/* Names the ACL users of the source or, with --users, creates them in sennit. Neither a snapshot
 * nor the replication stream contains users.
 *
 * A live import also replaces the users that it has created (imported_users.h), and deletes them
 * after a successful switch. Other users never change. The user `default` always exists, and is
 * never sent. So an import cannot lock the operator out, or open a disabled `default`.
 * Every difference from the source is printed to stderr. */
#pragma once

#include "migrate/convert/user_denials.h"
#include "migrate/options.h"
#include "migrate/source/source.h"

struct source_users {
    struct buf lines; /* The distinct lines of ACL LIST, or of ACL USERS without --users. */
    char error[SOURCE_ERROR_MAX];   /* Why a server did not name its users, or an empty text. */
    struct redis_commands commands; /* With --users, the commands of the first server. */
    bool has_commands;
    bool has_warned; /* An earlier call has printed the warnings about these users. */
};

/* Adds the users of one server. Fails only with --users, after printing an error. */
MUST_USE bool source_users_read(struct source_users *u, struct import_source *s,
                                const struct import_options *options);
/* Names the users or, with --users, creates them. Returns false after printing an error. */
MUST_USE bool source_users_migrate(const struct source_users *u,
                                   const struct import_options *options);
/* Sets *is_due if a live import has created users, and no switch has ended that import yet. Returns
 * false after printing an error, as do the next functions. */
MUST_USE bool source_users_await_switch(const struct import_options *options, struct mem *mem,
                                        bool *is_due);
/* Makes the imported users equal to the source's after a switch. Only `creates` adds users. A
 * repeated switch changes no user, because the source may have restarted without its users. */
MUST_USE bool source_users_finish(const struct source_users *u,
                                  const struct import_options *options, bool creates);
/* Lets the next switch change the imported users again, after a rollback. */
MUST_USE bool source_users_reopen(const struct import_options *options, struct mem *mem);
