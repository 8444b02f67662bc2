/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit probe`, a health check for containers that have no curl. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "cli/cli.h"

enum { PROBE_TIMEOUT_MS = 3000, RESPONSE_MAX = 4096 };

static const char help[] =
    "usage: sennit probe [live|ready] [--http HOST:PORT]\n"
    "\n"
    "  Checks the health of one server over HTTP. Exits with 0 if the check passes.\n"
    "  Otherwise prints the reason and exits with 1. No password is needed.\n"
    "\n"
    "  live              the server's event loop is running (/livez)\n"
    "  ready             the server has started and reaches a majority (/readyz);\n"
    "                    this is the default\n"
    "  --http HOST:PORT  HTTP address of the server (default: SENNIT_HTTP, or else\n"
    "                    SENNIT_CLIENT with 2000 added to the port, or else\n"
    "                    127.0.0.1:8379)\n"
    "\n"
    "example:\n"
    "  sennit probe live --http 127.0.0.1:8379\n";

static const char *variable(const char *name)
{
    const char *value = getenv(name);

    return value != NULL && value[0] != 0 ? value : NULL;
}

/* Finds the address that a server with the same environment listens on, unless --http is
 * given. Returns an exit code. */
static int find_address(const char *flag, struct endpoint *out)
{
    const char *http = flag != NULL ? flag : variable("SENNIT_HTTP");
    const char *client = variable("SENNIT_CLIENT");
    struct endpoint at = target_default().server;

    if (http != NULL) {
        if (endpoint_parse(bytes_of_str(http), out)) return 0;
        return usage_error("probe: %s must be HOST:PORT, such as 127.0.0.1:8379",
                           flag != NULL ? "--http" : "SENNIT_HTTP");
    }
    if ((client == NULL || endpoint_parse(bytes_of_str(client), &at)) &&
        endpoint_default_http(&at, out))
        return 0;
    return usage_error("probe: SENNIT_CLIENT has no default HTTP port; give --http");
}

/* Prints the result of a response, and returns the exit code. */
static int report(char *response, const char *address)
{
    char *body = strstr(response, "\r\n\r\n");

    if (body == NULL || strncmp(response, "HTTP/1.", 7) != 0 || body - response < 12)
        return problem("probe: %s sent no HTTP response; give the server's HTTP address "
                       "with --http",
                       address);
    /* Print only the first line, without any control characters. */
    body += 4;
    char *end = body;
    while (*end >= ' ' && *end <= '~')
        end++;
    *end = 0;
    if (strncmp(response + 8, " 200", 4) != 0) return problem("probe: %s", body);
    puts(body);
    return 0;
}

static int probe(struct client *c, const char *path)
{
    char request[64], response[RESPONSE_MAX + 1], address[CONFIG_ENDPOINT_TEXT];

    endpoint_text(&c->to, address);
    snprintf(request, sizeof request, "GET %s HTTP/1.0\r\n\r\n", path);
    if (!client_send(c, bytes_of_str(request))) return problem("probe: %s", c->error);
    /* The server closes an HTTP/1.0 connection after the response. */
    const ssize_t len = recv(c->fd, response, RESPONSE_MAX, MSG_WAITALL);
    if (len < 0)
        return problem("probe: no response from %s: %s", address,
                       strerror(errno == EAGAIN ? ETIMEDOUT : errno));
    response[len] = 0;
    return report(response, address);
}

int command_probe(int n, const char *const *args)
{
    const char *http = NULL;
    const struct option options[] = {{"--http", .value = &http, .wants = "HOST:PORT"}};
    const struct grammar grammar = {"probe", options, 1, NULL};
    struct endpoint address;
    struct words words;
    struct client c;

    if (wants_help(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    int code = read_words(&grammar, n, args, &words);
    if (code != 0) return code;
    const bool live = words_have(&words, "live");
    if (words.n > 1 || (words.n == 1 && !live && !words_have(&words, "ready")))
        return usage_error("probe: the check must be either live or ready");
    code = find_address(http, &address);
    if (code != 0) return code;
    if (client_open(&c, &address, PROBE_TIMEOUT_MS, NULL))
        code = probe(&c, live ? "/livez" : "/readyz");
    else
        code = problem("probe: %s", c.error);
    client_close(&c);
    return code;
}
