/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the lines of the audit log, and passes them to the host. Each line is one JSON
 * object; docs/internals/access-control.md describes the fields.
 *
 *      if (audit_class_is_on(s, AUDIT_WRITE)) {
 *          audit_put_actor(&fields, "write", user, address);
 *          json_pair_...(&fields, ...);
 *          audit_write(s, buf_bytes(&fields), "ok", no error code);
 *      }
 *
 * client/audit_client.c records connections and commands, and route/audit_results.c adds
 * the result of each command. The host adds the time, and writes the file
 * (host/os/audit_file.h). */
#pragma once

#include "context/context.h"

/* Returns whether the server has an audit log. */
static inline bool audit_is_on(const struct server *s)
{
    return UNLIKELY(s->config.audit != NULL);
}

/* Returns whether the audit log records this class of events. */
static inline bool audit_class_is_on(const struct server *s, enum audit_class events)
{
    return audit_is_on(s) && (s->config.limits.audit_events & events) != 0;
}

/* Records a login. A failed login is recorded regardless of audit-events. `method` is "password",
 * "certificate" or "http". The name of a user that does not exist is omitted, because it may be a
 * misplaced password. Does nothing without an audit log. */
void audit_login(struct server *s, struct bytes user, const char *address, const char *method,
                 bool ok);
/* Records a denied command, regardless of audit-events. `reason` is "auth", "command", "key" or
 * "channel", and `object` is the name of what was denied. `address` and `command` may be NULL, and
 * `object` may be empty. Does nothing without an audit log. */
void audit_denial(struct server *s, struct bytes user, const char *address,
                  const struct command *command, const char *reason, struct bytes object);
/* Appends a name that a client has chosen, such as a key, truncated if it is long. `field`
 * is NULL for an element of an array. */
void audit_put_name(struct buf *fields, const char *field, struct bytes name);
/* Appends the first fields of a line, separated by commas. An empty `user` becomes
 * null. */
void audit_put_actor(struct buf *fields, const char *event, struct bytes user, const char *address);
/* Writes a line that has the server's name, `fields`, the result and, unless it is empty,
 * the error code. */
void audit_write(struct server *s, struct bytes fields, const char *result,
                 struct bytes error_code);
