/* SPDX-License-Identifier: Apache-2.0 */
/* This file writes the error replies for commands that are not in the command table. */
#include <stdio.h>

#include "base/minmax.h"
#include "client/client.h"
#include "client/rdb_commands.h"
#include "context/redact.h"

enum { UNKNOWN_TEXT_MAX = 128 };

static const struct unsupported_commands {
    const char *names, *reason, *replacement;
} unsupported[] = {
#define ABSENT(names, reason, replacement) {names, reason, replacement},
#include "data/absent.def"
#undef ABSENT
};

/* Returns whether the command in `args` starts with `name`, which is "COMMAND" or
 * "COMMAND SUBCOMMAND". */
static bool command_starts_with(const char *name, const struct bytes *args, uint32_t n_args)
{
    char words[UNKNOWN_TEXT_MAX];

    if (bytes_equal_nocase(args[0], name)) return true;
    if (n_args < 2 || args[0].len + args[1].len + 1 >= sizeof words) return false;
    snprintf(words, sizeof words, "%.*s %.*s", (int)args[0].len, (const char *)args[0].at,
             (int)args[1].len, (const char *)args[1].at);
    return bytes_equal_nocase(bytes_of_str(words), name);
}

/* `row` lists Redis commands that sennit does not support. If `args` is one of them,
 * replies with the reason and what to use instead, and returns true. */
static bool reply_if_unsupported(struct server *s, struct client *c,
                                 const struct unsupported_commands *row, const struct bytes *args,
                                 uint32_t n_args)
{
    for (const char *at = row->names; *at != 0;) {
        char name[UNKNOWN_TEXT_MAX];
        size_t len = 0;
        while (*at != 0 && *at != ',')
            name[len++] = *at++;
        name[len] = 0;
        if (command_starts_with(name, args, n_args)) {
            client_reply_errorf(s, &c->client_ctx, "ERR %s is not supported: %s; %s", name,
                                row->reason, row->replacement);
            return true;
        }
        if (*at == ',') at += strlen(", ");
    }
    return false;
}

static void reply_unknown_subcommand(struct server *s, struct client *c,
                                     const struct command *container, const struct bytes *args,
                                     uint32_t n_args)
{
    char upper[32];
    size_t len = 0;

    for (; container->name[len] != 0 && len + 1 < sizeof upper; len++) {
        const char l = container->name[len];
        upper[len] = l >= 'a' && l <= 'z' ? (char)(l - 'a' + 'A') : l;
    }
    upper[len] = 0;
    if (n_args < 2) {
        client_reply_errorf(s, &c->client_ctx, error_by_code(ERROR_ARITY)->text, container->name);
        return;
    }
    const struct bytes name = redact_argument(args, n_args, 1, VIEWER_SENDER);
    client_reply_errorf(s, &c->client_ctx, "ERR unknown subcommand '%.*s'. Try %s HELP.",
                        (int)min_u64(name.len, UNKNOWN_TEXT_MAX), (const char *)name.at, upper);
}

/* Returns whether the input is an HTTP request. A web page can make a browser send such a
 * request to this port, and the request body must not be executed as commands. */
static bool is_http_request(const struct bytes *args)
{
    return bytes_equal_nocase(args[0], "post") || bytes_equal_nocase(args[0], "host:");
}

static void reply_unknown_command(struct server *s, struct client *c, const struct bytes *args,
                                  uint32_t n_args)
{
    if (is_http_request(args)) {
        client_close_async(s, c,
                           "the client sent an HTTP request; a web page may be using a browser "
                           "to send commands to this port (cross-protocol scripting)");
        return;
    }
    struct buf text = buf_new(s->mem);
    const struct bytes name = redact_argument(args, n_args, 0, VIEWER_SENDER);
    const size_t len = name.len < UNKNOWN_TEXT_MAX ? name.len : UNKNOWN_TEXT_MAX;
    buf_putf(&text, "ERR unknown command '%.*s', with args beginning with: ", (int)len,
             (const char *)name.at);
    size_t used = 0;
    for (uint32_t i = 1; i < n_args && used < UNKNOWN_TEXT_MAX; i++) {
        const struct bytes arg = redact_argument(args, n_args, i, VIEWER_SENDER);
        const size_t quoted_len = min_u64(arg.len, UNKNOWN_TEXT_MAX - used);
        buf_putf(&text, "'%.*s' ", (int)quoted_len, (const char *)arg.at);
        used += quoted_len + 3;
    }
    buf_put_u8(&text, 0);
    client_reply_error(s, &c->client_ctx, (const char *)text.at);
    buf_free(&text);
}

void reply_to_unknown_command(struct server *s, struct client *c, const struct bytes *args,
                              uint32_t n_args)
{
    const struct command *container;

    if (reply_if_replica_handshake(s, c, args, n_args)) return;
    for (size_t i = 0; i < sizeof unsupported / sizeof *unsupported; i++)
        if (reply_if_unsupported(s, c, &unsupported[i], args, n_args)) return;
    (void)command_find(args, n_args, &container);
    if (container != NULL)
        reply_unknown_subcommand(s, c, container, args, n_args);
    else
        reply_unknown_command(s, c, args, n_args);
}
