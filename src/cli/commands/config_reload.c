/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit config reload`. */
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>

#include "cli/cli.h"

enum { WAIT_MS = 10000, POLL_MS = 100 };

/* Reloads a server that lacks CONFIG RELOAD. After an upgrade of the package, the new systemd unit
 * runs this command for the old process until that process is restarted. */
static int reload_with_sighup(const struct resp_client *c)
{
    struct ucred server;
    socklen_t len = sizeof server;

    /* The process id is 0 for a TCP connection, and for a server in another namespace. */
    if (getsockopt(c->transport.fd, SOL_SOCKET, SO_PEERCRED, &server, &len) != 0 ||
        server.pid <= 0 || kill(server.pid, SIGHUP) != 0)
        return print_problem("the server's version has no CONFIG RELOAD; send SIGHUP to the "
                             "server, and check its log");
    puts("sent SIGHUP, because the server's version has no CONFIG RELOAD; check the server's log");
    return 0;
}

static int request_reload(struct resp_client *c)
{
    const struct resp_value *reply;

    if (!resp_client_call(c, COMMAND_WORDS("CONFIG", "RELOAD"), &reply))
        return print_problem("%s", c->error);
    if (reply->kind == VALUE_ERROR)
        return bytes_start_with(reply->text, "ERR unknown subcommand") ? reload_with_sighup(c)
                                                                       : print_error_reply(reply);
    puts("reloaded the certificates, the secret files and the backup-* and mirror-* settings");
    return 0;
}

/* Waits a limited time until the server accepts connections. systemd counts a server as started
 * shortly before that. */
static void wait_for_server(const struct cli_target *target)
{
    const struct retry retry = retry_begin(WAIT_MS, POLL_MS);

    for (;;) {
        struct resp_client c;
        const bool has_replied =
            resp_client_open(&c, &target->server, WAIT_MS, target->credentials) || c.is_denied;
        resp_client_close(&c);
        if (has_replied || !retry_wait(&retry)) return;
    }
}

int command_config_reload(int n, const char *const *args)
{
    bool wait = false;
    const struct cli_option options[] = {{"--wait", .flag = &wait}, {0}};
    struct cli_target target;
    struct arg_list positional;
    struct resp_client c;
    int code = cli_parse_args("config reload", options, &target, n, args, &positional);

    if (code != 0) return code;
    if (positional.n > 0)
        return usage_error("config reload: unexpected argument; name the server with --server");
    if (wait) wait_for_server(&target);
    if (!cli_target_connect(&target, &c)) return 1;
    code = request_reload(&c);
    resp_client_close(&c);
    return code;
}
