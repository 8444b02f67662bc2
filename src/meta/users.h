/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the ACL users in the meta shard. All users are in one record, so that every
 * change is atomic, and so that one number, the revision, orders the sets of users:
 *
 *    key "u": u8 version (1), u64 revision, then for each user in the order of names:
 *             blob name, u64 created, blob acl_user_encode()
 *
 * The record has password hashes and no passwords. It is also the payload of ACL DUMP.
 * Empty bytes stand for a cluster that has no record yet, whose revision is 0. */
#pragma once

#include "acl/user.h"
#include "meta/meta.h"

enum {
    META_USERS_MAX = 4096,
    META_USERS_BYTES_MAX = 2 << 20, /* The maximum size of the record. */
};

#define META_USERS_KEY BYTES_OF("u")
#define META_USER_DEFAULT BYTES_OF("default")

struct meta_user {
    struct bytes name, encoded;
    /* The revision that added the user. A server may skip revisions, and this number
     * shows whether the user was deleted and added again in between. */
    uint64_t created_revision;
};

/* Returns the revision of a record. */
uint64_t meta_users_revision(struct bytes record);
/* Returns whether `record` is well-formed and within the limits. This does not decode the
 * permissions of the users. */
bool meta_users_is_valid(struct bytes record);
/* Returns whether a user of the record has rules that need META_FEATURE_USER_LIMITS. */
bool meta_users_have_limits(struct bytes record);
/* Returns a cursor at the first user of a valid record. */
struct cursor meta_users_cursor(struct bytes record);
/* Reads the next user. Returns false at the end of the record. */
bool meta_users_next(struct cursor *in, struct meta_user *out);
/* Finds the user `name` in a record. */
bool meta_users_find(struct bytes record, struct bytes name, struct meta_user *out);
/* Returns a new copy of the user `name` in `record`. If the record has no such user,
 * returns the user's initial state: for `default`, all permissions and no password.
 * Returns NULL if the user cannot be decoded. */
struct acl_user *meta_users_load_user(struct mem *mem, struct bytes record, struct bytes name);
/* Appends the ACL rule that consists of `sign` ('#' or '!') and the password's hash. */
void meta_users_put_hash_rule(struct buf *out, char sign, struct bytes password);

/* Appends the update that stores `record`. `is_first` says that the cluster has no record yet. */
void meta_users_put_record(struct meta_change *out, struct bytes record, bool is_first);

/* Applies ACL SETUSER to `record`, which is not stored in a cluster yet. On failure, returns false
 * and appends an error reply to `error`. */
MUST_USE bool meta_users_set_user(struct buf *record, struct bytes name, const struct bytes *rules,
                                  uint32_t n_rules, struct buf *error);

/* Returns the error for a cluster that cannot store users yet, or NULL. */
const char *meta_users_unsupported_error(const struct meta *m);
/* Evaluates ACL SETUSER, DELUSER or RESTORE against the committed `record`. On success,
 * appends any update to `out` and writes a reply. On failure, writes only an error.
 * `has_password_file` says whether password-file protects the user `default`. */
void meta_eval_acl_command(const struct meta *m, struct bytes record, bool has_password_file,
                           const struct bytes *args, uint32_t n_args, struct meta_change *out,
                           struct reply *reply);
