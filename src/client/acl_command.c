/* SPDX-License-Identifier: Apache-2.0 */
/* Executes the subcommands of ACL that only read the users. */
#include "client/client.h"

#include "base/hex.h"
#include "base/text.h"
#include "client/auth.h"
#include "context/redact.h"
#include "context/users.h"
#include "context/users_check.h"
#include "data/category.h"
#include "meta/feed/feed_name.h"

enum {
    GENPASS_BITS_DEFAULT = 256,
    GENPASS_BITS_MAX = 4096,
    QUOTED_BYTES_MAX = 128, /* An error quotes at most this many bytes of an argument. */
};

/* Replies with an error that quotes args[at] between two texts. */
static void reply_error_quoting_arg(struct reply *r, const char *before, const struct bytes *args,
                                    uint32_t n_args, uint32_t at, const char *after)
{
    const struct bytes arg = redact_argument(args, n_args, at, VIEWER_SENDER);

    reply_errorf(r, "ERR %s '%.*s'%s", before,
                 (int)(arg.len < QUOTED_BYTES_MAX ? arg.len : QUOTED_BYTES_MAX),
                 arg.len > 0 ? (const char *)arg.at : "", after);
}

static void acl_getuser_command(const struct server *s, struct reply *r, struct bytes name)
{
    const struct acl_user *user = users_find(s, name);

    if (user != NULL)
        acl_user_reply_getuser(user, r);
    else
        reply_null(r);
}

static void acl_list_command(const struct server *s, struct reply *r, bool with_rules)
{
    struct buf line = buf_new(s->mem);

    reply_array(r, users_count(s));
    for (uint32_t i = 0; i < users_count(s); i++) {
        const struct acl_user *user = users_at(s, i);
        line.len = 0;
        if (with_rules) {
            buf_putf(&line, "user %s ", (const char *)user->name.at);
            acl_user_describe(user, &line);
        }
        reply_bulk(r, with_rules ? buf_bytes(&line) : user->name);
    }
    buf_free(&line);
}

static void acl_cat_command(struct reply *r, const struct bytes *args, uint32_t n_args)
{
    const char *names[COMMAND_END];
    uint32_t n = 0;

    if (n_args > 3) {
        reply_errorf(r, ACL_ARITY_ERROR, BYTES_ARGS(args[1]));
        return;
    }
    if (n_args == 2) {
        for (; n < CATEGORY_END; n++)
            names[n] = category_name((enum acl_category)n) + strlen("@");
    } else {
        const enum acl_category category = category_find(args[2]);
        if (category == CATEGORY_END) {
            reply_error_quoting_arg(r, "Unknown category", args, n_args, 2, "");
            return;
        }
        for (uint32_t id = 1; id < COMMAND_END; id++) {
            const struct command *c = command_by_id((enum command_id)id);
            if (command_in_category(c, category)) names[n++] = c->name;
        }
    }
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++)
        reply_bulk_str(r, names[i]);
}

static void acl_genpass_command(const struct server *s, struct reply *r, const struct bytes *args,
                                uint32_t n_args)
{
    int64_t bits = GENPASS_BITS_DEFAULT;

    if (n_args > 3) {
        reply_errorf(r, ACL_ARITY_ERROR, BYTES_ARGS(args[1]));
    } else if (n_args == 3 && !parse_i64(args[2], &bits)) {
        reply_error(r, "ERR value is not an integer or out of range");
    } else if (bits <= 0 || bits > GENPASS_BITS_MAX) {
        reply_errorf(r,
                     "ERR ACL GENPASS argument must be the number of bits for the output "
                     "password, a positive number up to %d",
                     GENPASS_BITS_MAX);
    } else if (s->config.entropy == NULL) {
        reply_error(r, "ERR this server has no source of secure random numbers");
    } else {
        const size_t digits = (size_t)(bits + 3) / 4;
        struct buf text = buf_new(s->mem);
        while (text.len < digits) {
            uint8_t random[sizeof(uint64_t)];
            store_u64le(random, s->config.entropy());
            hex_encode(&text, (struct bytes){random, sizeof random});
        }
        reply_bulk(r, (struct bytes){text.at, digits});
        buf_free(&text);
    }
}

/* Returns whether the command reads a stream of the change feed. */
static bool reads_change_feed(const struct server *s, const struct command *c,
                              const struct bytes *args, uint32_t n_args)
{
    if (c->id != COMMAND_XREAD && c->id != COMMAND_XINFO_STREAM) return false;
    const uint32_t at = command_next_key(c, 0, args, n_args);
    return at != 0 && feed_name_is_live(&s->meta, args[at]);
}

static void acl_dryrun_command(const struct server *s, uint8_t database, struct reply *r,
                               const struct bytes *args, uint32_t n_args)
{
    const struct acl_user *user = users_find(s, args[2]);
    const struct bytes *call = args + 3;
    const uint32_t n_call = n_args - 3;
    const struct command *container, *c = command_find(call, n_call, &container);
    struct acl_denial denial;

    if (c == NULL && n_call == 1) c = container;
    if (user == NULL) {
        reply_error_quoting_arg(r, "User", args, n_args, 2, " not found");
    } else if (c == NULL) {
        reply_error_quoting_arg(r, "Command", args, n_args, 3, " not found");
    } else if (!command_arity_ok(c, n_call)) {
        reply_errorf(r, error_by_code(ERROR_ARITY)->text, c->name);
    } else if (reads_change_feed(s, c, call, n_call)
                   ? users_check_feed(s, user, c, call, n_call, &denial)
                   : users_check_permission(s, user, acl_database(database), c, call, n_call,
                                            &denial)) {
        reply_ok(r);
    } else {
        struct buf text = buf_new(s->mem);
        /* Valkey shows the command as it was typed. */
        if (denial.reason == ACL_DENIED_DATABASE && bytes_equal_str(denial.object, c->name))
            denial.object = call[0];
        acl_format_denial(user, c, &denial, true, &text);
        reply_bulk(r, buf_bytes(&text));
        buf_free(&text);
    }
}

static void acl_load_command(struct reply *r)
{
    reply_error(r, "ERR This Redis instance is not configured to use an ACL file. You "
                   "may want to specify users via the ACL SETUSER command and then "
                   "issue a CONFIG REWRITE (assuming you have a Redis configuration "
                   "file set) in order to store users in the Redis configuration.");
}

void acl_command(struct server *s, struct client *c, const struct command *command,
                 const struct bytes *args, uint32_t n_args)
{
    struct reply r = immediate_reply_begin(&c->client_ctx);

    switch ((int)command->id) {
#define COMMAND(...)
#define ACL_COMMAND(id, name, arity, keys, handler, ...)                                           \
    case COMMAND_##id: handler; break;
#include "data/commands/command.def"
#undef COMMAND
    default: check(false);
    }
    immediate_reply_end(s, &c->client_ctx);
}
