/* SPDX-License-Identifier: Apache-2.0 */
/* The ACL log lists this server's most recent denied commands and failed logins, newest
 * first. ACL LOG reports the entries (client/permission.c).
 *
 * As in Redis, a denial that repeats a recent entry increases that entry's count. The
 * setting acllog-max-len limits the number of entries, and long texts are truncated. */
#pragma once

#include "base/buf.h"
#include "base/dlist.h"
#include "base/ids.h"
#include "base/private_text.h"

struct server;
struct client_ctx;

/* The first four values equal those of acl_denial.reason (acl/check.h). */
enum acl_log_reason {
    ACL_LOG_COMMAND = 1,
    ACL_LOG_KEY,
    ACL_LOG_CHANNEL,
    ACL_LOG_DATABASE,
    ACL_LOG_AUTH,
    ACL_LOG_MAX_CLIENTS,
    ACL_LOG_REASON_END
};

/* Where the denied command was: alone, in a transaction or in a script. */
enum acl_log_context { ACL_LOG_TOPLEVEL = 0, ACL_LOG_MULTI, ACL_LOG_LUA };

enum { ACL_LOG_TEXT_MAX = 1024 }; /* The object and user name are cut to this size. */

struct acl_log_entry {
    struct dlist_link link; /* Must be the first field. */
    uint64_t id, count;
    enum acl_log_reason reason;
    enum acl_log_context context;
    struct wall_time created, updated;
    /* The name of the command, key or channel. The bytes follow the entry in its allocation. */
    struct private_names object;
    struct buf username;
    struct buf client; /* The CLIENT LIST line of the last denied client, or empty. */
};

struct acl_log {
    struct dlist entries; /* The oldest comes first. */
    uint32_t n;
    uint64_t next_id;
    /* Appends the client's CLIENT LIST line. The client module sets this callback. */
    void (*describe_client)(const struct server *s, const struct client_ctx *c, struct buf *out);
};

/* Counts and logs a denial. `c` is NULL if the client is not a Redis client of this
 * server. For a failed login, `object` is the name of the command, such as "AUTH", and `username`
 * must not be a password (password_loggable_name()). */
void acl_log_add(struct server *s, const struct client_ctx *c, enum acl_log_reason reason,
                 enum acl_log_context context, struct bytes object, struct bytes username);
/* Removes the oldest entries until at most `entries_max` are left. */
void acl_log_trim(struct server *s, uint32_t entries_max);
