/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit probe`, a health check for containers that have no curl.
 *
 * A container's health check is the same command whether or not the server has TLS. So
 * without a TLS option, the probe uses TLS if the server's configuration or reply requires
 * TLS. The probe then does not verify the certificate, just like the probes of
 * Kubernetes. It sends no secret, and an expired certificate must not make a supervisor
 * restart every server. For the same reason, it ignores the variables of credentials.h and
 * the profile. */
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

#include "cli/cli.h"

enum { PROBE_TIMEOUT_MS = 3000, RESPONSE_MAX = 4096 };

static const char help[] =
    "usage: sennit probe [live|ready] [--http HOST:PORT] [--tls]\n"
    "\n"
    "  Checks the health of one server over HTTP. Exits with 0 if the check passes.\n"
    "  Otherwise prints the reason and exits with 1. No user, password or client\n"
    "  certificate is needed. If the server requires TLS, the check uses TLS. The\n"
    "  server's certificate is verified only with --tls.\n"
    "\n"
    "  live              the server's event loop is running (/livez)\n"
    "  ready             the server has started and reaches a majority (/readyz);\n"
    "                    this is the default\n"
    "  --http HOST:PORT  HTTP address of the server (default: SENNIT_HTTP, or else\n"
    "                    SENNIT_CLIENT with 2000 added to the port, or else\n"
    "                    127.0.0.1:8379)\n"
    "\n" HELP_TLS "  --user NAME              accepted and ignored, as are --password-file and\n"
    "                           --profile\n"
    "\n"
    "example:\n"
    "  sennit probe live --http 127.0.0.1:8379\n";

/* Finds the address that a server with the same environment listens on, unless --http is
 * given. Returns an exit code. */
static int find_http_address(const char *flag, struct endpoint *out)
{
    const char *http = flag != NULL ? flag : getenv_trimmed("SENNIT_HTTP");
    const char *client = getenv_trimmed("SENNIT_CLIENT");
    struct endpoint at = {"127.0.0.1", 6379};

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
static int report_probe_result(char *response, const char *address)
{
    char *body = strstr(response, "\r\n\r\n");

    if (body == NULL || strncmp(response, "HTTP/1.", 7) != 0 || body - response < 12)
        return print_problem("probe: %s sent no HTTP response; give the server's HTTP address "
                             "with --http",
                             address);
    /* Print only the first line, without any control characters. */
    body += 4;
    char *end = body;
    while (*end >= ' ' && *end <= '~')
        end++;
    *end = 0;
    if (strncmp(response + 8, " 200", 4) != 0) return print_problem("probe: %s", body);
    puts(body);
    return 0;
}

/* Requests `path` and stores the response as a string. On failure, sets c->error. */
static bool http_get(struct resp_client *c, const char *path, char response[RESPONSE_MAX + 1])
{
    char text[64];
    size_t len = 0;
    ssize_t n = 1;

    snprintf(text, sizeof text, "GET %s HTTP/1.0\r\n\r\n", path);
    if (!resp_client_send(c, bytes_of_str(text))) return false;
    /* The server closes an HTTP/1.0 connection after the response. */
    while (n > 0 && len < RESPONSE_MAX) {
        n = transport_receive(&c->transport, response + len, RESPONSE_MAX - len);
        len += n > 0 ? (size_t)n : 0;
    }
    response[len] = 0;
    return len > 0 || resp_client_set_receive_error(c, n);
}

/* Connects and requests `path`. Returns false after printing an error. */
static bool connect_and_get(const struct endpoint *at, const struct cli_credentials *credentials,
                            const char *path, char response[RESPONSE_MAX + 1])
{
    char address[CONFIG_ENDPOINT_TEXT_MAX];
    struct resp_client c;
    const bool is_open = resp_client_open(&c, at, PROBE_TIMEOUT_MS, credentials);
    const bool replied = is_open && http_get(&c, path, response);
    if (!is_open || c.is_denied)
        print_problem("probe: %s", c.error);
    else if (!replied)
        print_problem("probe: no response from %s: %s", endpoint_format(at, address), c.error);
    resp_client_close(&c);
    return replied;
}

static bool response_requires_tls(const char *response)
{
    return strncmp(response, "HTTP/1.1 400", 12) == 0 && strstr(response, "requires TLS") != NULL;
}

/* Requests `path` with TLS if a server with this process's variables and config file requires TLS,
 * because that server logs a warning for plain text. Returns false without printing an error,
 * since the file may have changed after the server's start. */
static bool get_with_configured_tls(const struct endpoint *at, const char *path,
                                    char response[RESPONSE_MAX + 1])
{
    struct config_problems problems = {0};
    struct config config;
    struct resp_client c;

    config_load(&config, 0, NULL, &problems);
    if (config.tls_clients != TLS_REQUIRE) return false;
    const struct cli_credentials unverified = {.tls = SSL_CTX_new(TLS_client_method())};
    check(unverified.tls != NULL);
    const bool replied = resp_client_open(&c, at, PROBE_TIMEOUT_MS, &unverified) &&
                         http_get(&c, path, response);
    resp_client_close(&c);
    SSL_CTX_free(unverified.tls);
    return replied;
}

static int run_probe(const struct endpoint *at, const struct cli_credentials *credentials,
                     const char *path)
{
    char response[RESPONSE_MAX + 1], address[CONFIG_ENDPOINT_TEXT_MAX];
    bool replied = (credentials->tls == NULL && get_with_configured_tls(at, path, response)) ||
                   connect_and_get(at, credentials, path, response);

    if (replied && credentials->tls == NULL && response_requires_tls(response)) {
        const struct cli_credentials unverified = {.tls = SSL_CTX_new(TLS_client_method())};
        check(unverified.tls != NULL);
        replied = connect_and_get(at, &unverified, path, response);
        SSL_CTX_free(unverified.tls);
    }
    return replied ? report_probe_result(response, endpoint_format(at, address)) : 1;
}

int command_probe(int n, const char *const *args)
{
    const char *http = NULL, *ignored_profile = NULL;
    struct credential_options tls_options = {.tls = false};
    const struct cli_option options[] = {
        {"--http", .value = &http, .value_hint = "HOST:PORT"},
        {"--profile", .value = &ignored_profile, .value_hint = "a file"},
        CREDENTIAL_OPTIONS(&tls_options),
        {0}};
    struct endpoint address;
    struct arg_list words;

    if (print_help_if_requested(help, n, args)) return 0;
    int code = cli_parse_args("probe", options, NULL, n, args, &words);
    if (code != 0) return code;
    const bool live = arg_list_contains(&words, "live");
    if (words.n > 1 || (words.n == 1 && !live && !arg_list_contains(&words, "ready")))
        return usage_error("probe: the check must be either live or ready");
    code = find_http_address(http, &address);
    if (code != 0) return code;
    /* No certificate lists a wildcard address such as 0.0.0.0, so expect the loopback address
     * instead. */
    if (endpoint_is_wildcard(&address) && tls_options.sni == NULL &&
        credentials_imply_tls(&tls_options))
        tls_options.sni = strchr(address.host, ':') != NULL ? "::1" : "127.0.0.1";
    credentials_unset_env();
    const struct cli_credentials *credentials = credentials_load(&tls_options, false);
    return credentials != NULL ? run_probe(&address, credentials, live ? "/livez" : "/readyz") : 2;
}
