/* SPDX-License-Identifier: Apache-2.0 */
/* The users that this server enforces. They come from the record of the meta shard (meta/users.h),
 * and controller/users.c decides when a new record takes effect.
 *
 * The user `default` always exists. Until the record contains that user, `default` has all
 * permissions and no password. With password-file, the passwords of `default` are those of this
 * server's files, regardless of the record. */
#pragma once

#include "context/context.h"

struct acl_user;

/* CONFIG GET requirepass shows this text, because the server has only hashes. */
#define USERS_HIDDEN_PASSWORD "(redacted)"

/* What the connections of one user consume on this server (client/user_limits.h). The struct stays
 * the same when the user's rules change. */
struct user_usage {
    uint32_t n_clients;
    /* The token bucket of max-rate: the commands that count against the rate at `updated_at`, in
     * billionths of a command. */
    uint64_t spent;
    struct instant updated_at;
    struct dlist waiting; /* The clients that wait for their turn, oldest first. */
    uint32_t n_waiting;
    struct dlist_link link; /* In clients.slowed_users, if a client waits. */
    uint64_t n_rejected, waited_ns;
};

struct user_entry {
    struct acl_user *user;
    struct user_usage *usage;
    uint64_t created; /* See struct meta_user. Always 0 for `default`. */
    /* The user's part of users.enforced. Empty for `default`, which is always rebuilt. */
    struct bytes encoded;
};

struct users {
    struct user_entry *entries; /* Sorted by name. */
    uint32_t n, capacity;
    struct buf enforced; /* The record that `entries` was built from; may be empty. */
    /* `admin` has all permissions and `nobody` has none. Both are named `default`. */
    struct acl_user *admin, *nobody;
    /* Called after a change, while the previous users are still allocated. */
    void (*on_change)(struct server *s);
    /* This server has received the users of its cluster. Until then it serves no data. */
    bool are_known;

    /* The remaining fields belong to controller/users.c. */
    struct buf committed; /* The newest record that this server has applied. */
    /* A record of the users that takes effect once the log index `saving_index` is saved on disk.
     * Empty if no record is waiting. */
    struct buf saving;
    struct log_index saving_index;
    /* All changes to ACL users up to this log index of the meta shard are in effect. */
    struct log_index enforced_index;
    /* At startup, the index of the meta shard that this server must reach. */
    enum { CATCH_UP_NEW = 0, CATCH_UP_REQUESTED, CATCH_UP_INDEX_KNOWN } catch_up;
    struct log_index catch_up_index;
    struct instant catch_up_started_at;
};

/* Creates the user `default`. */
void users_init(struct server *s, void (*on_change)(struct server *s));
/* Frees all users. */
void users_free(struct server *s);
/* Replaces the users with those of `record`. Returns false and changes nothing if this
 * version cannot read the record. */
MUST_USE bool users_enforce(struct server *s, struct bytes record);
/* Updates `default` after s->config.password or password_second has changed. */
void users_on_password_change(struct server *s);

/* Returns the entry of the user with this name, or NULL. */
const struct user_entry *users_find_entry(const struct server *s, struct bytes name);
/* Returns the user with this name, or NULL. */
const struct acl_user *users_find(const struct server *s, struct bytes name);
/* Returns the user `default`. */
const struct acl_user *users_default(const struct server *s);
/* Returns whether `default` is disabled or has a password. */
bool users_require_login(const struct server *s);

/* Returns the number of users. */
static inline uint32_t users_count(const struct server *s)
{
    return s->users->n;
}

/* Returns the user at position `i` in the order of names. */
static inline const struct acl_user *users_at(const struct server *s, uint32_t i)
{
    return s->users->entries[i].user;
}
