/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the lines of the audit log. See audit.h. */
#include "context/audit.h"

#include "base/json.h"
#include "context/users.h"

enum { NAME_BYTES_MAX = 1024 };

void audit_put_name(struct buf *fields, const char *field, struct bytes name)
{
    json_add_text(fields, field,
                  (struct bytes){name.at, name.len < NAME_BYTES_MAX ? name.len : NAME_BYTES_MAX});
    if (name.len <= NAME_BYTES_MAX) return;
    fields->len--; /* Remove the closing quote, to append to the JSON string. */
    buf_putf(fields, "... (%zu more bytes)\"", name.len - NAME_BYTES_MAX);
}

void audit_put_actor(struct buf *fields, const char *event, struct bytes user, const char *address)
{
    buf_putf(fields, "\"event\":\"%s\"", event);
    json_add_text_or_null(fields, "user", user);
    json_add_str(fields, "address", address);
}

void audit_write(struct server *s, struct bytes fields, const char *result, struct bytes error_code)
{
    struct buf line = buf_new(s->mem);

    buf_put(&line, fields.at, fields.len);
    json_add_str(&line, "result", result);
    if (error_code.len > 0) json_add_text(&line, "error", error_code);
    s->config.audit(s->config.host_ctx, s->identity.name, buf_bytes(&line));
    buf_free(&line);
}

void audit_login(struct server *s, struct bytes user, const char *address, const char *method,
                 bool ok)
{
    if (ok ? !audit_class_is_on(s, AUDIT_CONNECTION) : !audit_is_on(s)) return;
    struct buf fields = buf_new(s->mem);
    const bool may_name = strcmp(method, "certificate") == 0 || users_find(s, user) != NULL;
    audit_put_actor(&fields, "login", may_name ? user : BYTES_OF(""), address);
    json_add_str(&fields, "method", method);
    audit_write(s, buf_bytes(&fields), ok ? "ok" : "denied", BYTES_OF(""));
    buf_free(&fields);
}

void audit_denial(struct server *s, struct bytes user, const char *address,
                  const struct command *command, const char *reason, struct bytes object)
{
    if (!audit_is_on(s)) return;
    struct buf fields = buf_new(s->mem);
    audit_put_actor(&fields, "denial", user, address);
    json_add_str(&fields, "command", command != NULL ? command->name : NULL);
    json_add_str(&fields, "reason", reason);
    if (object.len > 0) audit_put_name(&fields, "object", object);
    audit_write(s, buf_bytes(&fields), "denied", BYTES_OF(""));
    buf_free(&fields);
}
