/* SPDX-License-Identifier: Apache-2.0 */
/* Records the connections and commands of clients in the audit log (context/audit.h). The server
 * that a client is connected to writes the lines, whichever server executes the command. */
#include "client/client.h"
#include "context/audit.h"

#include "base/json.h"
#include "context/redact.h"
#include "data/keys/database.h"
#include "route/audit_results.h"

/* A list of keys or arguments ends once its line has LIST_BYTES_MAX bytes. */
enum { LIST_BYTES_MAX = 64 << 10 };

static struct bytes client_user_name(const struct client *c)
{
    return c->client_ctx.authenticated ? c->client_ctx.user->name : BYTES_OF("");
}

void audit_client_connection(struct server *s, const struct client *c)
{
    struct buf fields = buf_new(s->mem);

    if (!audit_class_is_on(s, AUDIT_CONNECTION)) return;
    audit_put_actor(&fields, c->client_ctx.is_disconnected ? "disconnect" : "connect",
                    client_user_name(c), c->client_ctx.address);
    if (c->close_asap) json_add_str(&fields, "reason", c->close_reason);
    audit_write(s, buf_bytes(&fields), "ok", BYTES_OF(""));
    buf_free(&fields);
}

/* ---- describing a command ---- */

/* Returns whether the audit log records a command as administrative. KEYSPACE CHECK lacks
 * CF_ADMIN so that MONITOR shows it, but the command can replace a replica's data. */
static bool is_administrative(const struct command *command)
{
    return (command->flags & CF_ADMIN) != 0 || command->id == COMMAND_KEYSPACE_CHECK;
}

/* Returns the bits of enum audit_class that select the command. */
static uint32_t audit_classes_of(const struct command *command)
{
    /* Client libraries send the SENTINEL commands routinely, to find the servers. */
    const bool is_discovery = strncmp(command->name, "sentinel|", 9) == 0;

    if (is_discovery || (command->flags & CF_AUDIT_READ)) return AUDIT_READ;
    if (is_administrative(command)) return AUDIT_ADMIN;
    /* Writes without keys, such as FLUSHALL and FUNCTION LOAD, affect all applications. */
    if ((command->flags & (CF_WRITE | CF_SHARD)) == CF_WRITE) return AUDIT_ADMIN | AUDIT_WRITE;
    if (command_has_effect(command) || command_is_script(command)) return AUDIT_WRITE;
    if (command->flags & (CF_READ | CF_SHARD | CF_FANOUT | CF_SUBSCRIPTION)) return AUDIT_READ;
    return 0;
}

/* Returns the index of the next argument that the line lists, or 0 if there is none. */
static uint32_t next_listed_arg(const struct command *command, uint32_t after,
                                const struct bytes *args, uint32_t n_args)
{
    if (command->flags & CF_PUBLISH) return after == 0;
    if (!is_administrative(command) && !(command->flags & CF_SUBSCRIPTION))
        return command_next_key(command, after, args, n_args);
    if (after == 0 && strchr(command->name, '|') != NULL) after = 1;
    return after + 1 < n_args ? after + 1 : 0;
}

/* Appends the arguments of an administrative command, and otherwise the command's keys or
 * channels. */
static void append_arg_list(struct buf *fields, const struct command *command,
                            const struct bytes *args, uint32_t n_args)
{
    const bool is_admin = is_administrative(command);
    uint32_t at = next_listed_arg(command, 0, args, n_args);
    uint64_t n_omitted = 0;

    if (at == 0) return;
    json_open(fields,
              is_admin                    ? "arguments"
              : command->flags & CF_SHARD ? "keys"
                                          : "channels",
              '[');
    for (; at != 0; at = next_listed_arg(command, at, args, n_args)) {
        if (fields->len >= LIST_BYTES_MAX)
            n_omitted++;
        else
            audit_put_name(fields, NULL,
                           is_admin ? redact_argument(args, n_args, at, VIEWER_OPERATOR)
                                    : args[at]);
    }
    json_close(fields, ']');
    if (n_omitted > 0) json_add_uint(fields, "omitted", n_omitted);
}

/* The lines of one command, or of the commands of one transaction. */
struct audit_description {
    struct buf lines;
    uint8_t database;
    int64_t element; /* See audit_results_add_line(). */
};

static void describe_command(struct server *s, const struct client *c, struct audit_description *d,
                             const struct command *command, const struct bytes *args,
                             uint32_t n_args)
{
    const uint32_t classes = audit_classes_of(command);
    struct buf fields = buf_new(s->mem);

    if ((classes & s->config.limits.audit_events) == 0) return;
    audit_put_actor(&fields,
                    classes & AUDIT_ADMIN   ? "admin"
                    : classes & AUDIT_WRITE ? "write"
                                            : "read",
                    client_user_name(c), c->client_ctx.address);
    json_add_str(&fields, "command", command->name);
    if (command_accesses_keys(command)) json_add_uint(&fields, "db", d->database);
    if (command_arity_ok(command, n_args)) append_arg_list(&fields, command, args, n_args);
    if (d->element != AUDIT_ENTIRE_REPLY) json_add_bool(&fields, "transaction", true);
    audit_results_add_line(&d->lines, d->element, buf_bytes(&fields));
    buf_free(&fields);
}

static void describe_multi_queue(struct server *s, const struct client *c,
                                 struct audit_description *d)
{
    struct cursor in = cursor_of(buf_bytes(&c->multi_queue));
    struct buf array = buf_new(s->mem);
    uint8_t database;

    d->element = 0;
    for (uint32_t i = 0; i < c->n_queued; i++) {
        const struct parsed_command call = command_decode_next(&in, &array);
        describe_command(s, c, d, call.command, call.args, call.n_args);
        if (call.command->id == COMMAND_SELECT &&
            database_parse_number(call.args[1], &database) == ERROR_NONE)
            d->database = database;
        /* A subscription command has one reply for each channel, or one error. So unless it names
         * exactly one channel, the positions of later replies in the reply to EXEC are unknown. */
        if ((call.command->flags & CF_SUBSCRIPTION) && call.n_args != 2)
            d->element = AUDIT_UNKNOWN_ELEMENT;
        if (d->element >= 0) d->element++;
    }
    buf_free(&array);
}

/* ---- executing a command ---- */

void audit_client_dispatch_command(struct server *s, struct client *c,
                                   const struct command *command, const struct bytes *args,
                                   uint32_t n_args)
{
    struct client_ctx *ctx = &c->client_ctx;
    struct audit_description d = {buf_new(s->mem), ctx->database, AUDIT_ENTIRE_REPLY};
    struct buf discarded = buf_new(s->mem);
    const uint32_t n_queued = c->n_queued;

    if (command != NULL && !ctx->authenticated && !(command->flags & CF_NOAUTH))
        audit_denial(s, BYTES_OF(""), ctx->address, command, "auth", BYTES_OF(""));
    else if (command != NULL && command->id == COMMAND_EXEC && c->in_multi && n_args == 1)
        describe_multi_queue(s, c, &d);
    else if (command != NULL)
        describe_command(s, c, &d, command, args, n_args);

    if (d.lines.len > 0) ctx->discarded_reply = &discarded;
    session_dispatch_command(s, c, command, args, n_args);
    ctx->discarded_reply = NULL;
    /* Do not record a command that waits for a metadata lookup, because the command is parsed again
     * afterwards. */
    if (d.lines.len > 0 && c->lookup_state != LOOKUP_RUNNING && c->n_queued <= n_queued)
        audit_results_write_or_defer(s, ctx, buf_bytes(&d.lines), buf_bytes(&discarded));
    buf_free(&discarded);
    buf_free(&d.lines);
}
