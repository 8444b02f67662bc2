/* SPDX-License-Identifier: Apache-2.0 */
/* A user: a name, passwords and permissions, as defined by the rules of ACL SETUSER.
 *
 *     struct acl_user *next = acl_user_copy(user);
 *     if (acl_user_apply_rules(next, rules, n, &why)) acl_user_encode(next, &record);
 *     acl_user_free(next);
 *
 * The permissions are a list of selectors (selector.h). The first is the root selector,
 * which the rules outside parentheses define. check.h tests commands against them. */
#pragma once

#include "base/buf.h"
#include "resp/reply.h"

enum {
    ACL_HASH_BYTES = 32, /* The size of a password's SHA-256 hash. */
    ACL_NAME_MAX = 256,
    ACL_PASSWORDS_MAX = 32,
    ACL_SELECTORS_MAX = 32, /* Not counting the root selector. */
    /* Maximum bytes of one rule. A selector as a whole may have ACL_USER_BYTES_MAX. */
    ACL_RULE_BYTES_MAX = 4096,
    /* Maximum number of rules in one call of acl_user_apply_rules(), and of patterns and command
     * rules in one user. */
    ACL_RULES_MAX = 2048,
    ACL_USER_BYTES_MAX = 64 * 1024,     /* Maximum size of acl_user_encode()'s result. */
    ACL_LIMIT_MAX = 1000 * 1000 * 1000, /* The highest value of max-clients and max-rate. */
};

/* The rules max-clients and max-rate, which each server enforces by itself. 0 means unlimited. */
struct acl_limits {
    uint32_t clients, commands_per_second;
};

struct acl_selector;

struct acl_user {
    struct bytes name; /* Owned by the user, and followed by a zero byte. */
    bool enabled;
    bool nopass; /* Every password is accepted. */
    /* The user may run all commands on all databases, keys and channels, so no check can fail. */
    bool unrestricted;
    /* The flag skip-sanitize-payload. It has no effect: RESTORE always checks its input. */
    bool skip_sanitize;
    struct acl_limits limits;
    uint32_t n_passwords;
    uint8_t (*passwords)[ACL_HASH_BYTES]; /* The hashes, oldest first. */
    uint32_t n_selectors;                 /* At least 1. */
    struct acl_selector *selectors;
    struct mem *mem;
};

/* Returns NULL if `name` may be a user's name, or else the error text without "ERR ". */
const char *acl_name_error(struct bytes name);

/* Returns a new user that is off and has no passwords and no permissions. */
struct acl_user *acl_user_new(struct mem *mem, struct bytes name);
/* Returns an independent copy of `user`. */
struct acl_user *acl_user_copy(const struct acl_user *user);
/* Frees a user. Accepts NULL. */
void acl_user_free(struct acl_user *user);

/* Applies the rules of ACL SETUSER from left to right. On failure, appends the error text
 * without "ERR " to `why`, and the caller must free the partly changed user. The text
 * never contains a password, a line break or a zero byte. */
MUST_USE bool acl_user_apply_rules(struct acl_user *user, const struct bytes *rules, uint32_t n,
                                   struct buf *why);

/* Appends the rules that define the user, as ACL LIST shows them after "user NAME ". */
void acl_user_describe(const struct acl_user *user, struct buf *out);
/* Writes the reply of ACL GETUSER. */
void acl_user_reply_getuser(const struct acl_user *user, struct reply *r);

/* Appends everything about the user except the name, in the stored format
 * (docs/internals/disk-format.md). Passwords are stored only as hashes. */
void acl_user_encode(const struct acl_user *user, struct buf *out);
/* Returns whether an encoded user has limits or database rules, which need feature level 6. */
bool acl_encoded_user_has_limits(struct bytes encoded);
/* Returns the user that acl_user_encode() wrote, or NULL if `encoded` is malformed. */
struct acl_user *acl_user_decode(struct mem *mem, struct bytes name, struct bytes encoded);

/* Computes the SHA-256 hash of a password. */
void acl_password_hash(struct bytes password, uint8_t hash[ACL_HASH_BYTES]);
/* Returns the index of `hash` in user->passwords, or -1. The time taken depends only on
 * the number of passwords. */
int acl_user_find_password(const struct acl_user *user, const uint8_t hash[ACL_HASH_BYTES]);

/* Returns whether `hash` is one of the user's passwords. Ignores `enabled` and `nopass`. */
static inline bool acl_user_has_password(const struct acl_user *user,
                                         const uint8_t hash[ACL_HASH_BYTES])
{
    return acl_user_find_password(user, hash) >= 0;
}
