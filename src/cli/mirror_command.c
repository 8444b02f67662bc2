/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help, the options and the threads of `sennit mirror`. See mirror.h. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/cli.h"
#include "mirror/mirror.h"

enum { RETRY_MS = 200, TIMEOUT_S_MAX = 86400 };

static const char help[] =
    "usage: sennit mirror --from HOST:PORT --to HOST:PORT [options] KEYSPACE...\n"
    "\n"
    "  Copies keyspaces into another cluster, and then keeps applying their\n"
    "  changes. The command creates the target keyspaces, which are read-only until\n"
    "  KEYSPACE ALTER name MIRROR no promotes them. The target stores the progress,\n"
    "  so you can stop the command at any time, or run it on two machines.\n"
    "\n"
    "  --from HOST:PORT         any server of the source cluster\n"
    "  --to HOST:PORT           any server of the target cluster\n"
    "  --resnapshot             if the source no longer has the next changes, take a\n"
    "                           new snapshot instead of stopping\n"
    "  --replace                start with a new snapshot, which deletes the data in\n"
    "                           the target; the target must have MIRROR yes\n"
    "  --switch                 make the source read-only, wait for its last change,\n"
    "                           promote the target and exit\n"
    "  --timeout SECONDS        undo --switch if the last change has not arrived\n"
    "                           after this time (default 30)\n"
    "\n"
    "Connection to the source:\n"
    "  --from-user NAME         user to log in as\n"
    "  --from-password-file FILE\n"
    "                           file that contains the password for AUTH\n"
    "  --from-tls               connect with TLS; implied by the next four options\n"
    "  --from-cacert FILE       authorities to trust (default: those of the system)\n"
    "  --from-cert FILE         client certificate, if the server requires one\n"
    "  --from-key FILE          its private key, unless the key is in the same file\n"
    "  --from-sni NAME          name to verify, instead of the host in the address\n"
    "\n"
    "Connection to the target:\n"
    "  --to-user NAME           user to log in as\n"
    "  --to-password-file FILE  file that contains the password for AUTH\n"
    "  --to-tls                 connect with TLS; implied by the next four options\n"
    "  --to-cacert FILE         authorities to trust (default: those of the system)\n"
    "  --to-cert FILE           client certificate, if the server requires one\n"
    "  --to-key FILE            its private key, unless the key is in the same file\n"
    "  --to-sni NAME            name to verify, instead of the host in the address\n"
    "\n"
    "example: keep a copy of two keyspaces for disaster recovery\n"
    "  sennit mirror --from eu1:6379 --to dr1:6379 default orders\n";

/* ---- options ---- */

/* The options for the source or the destination cluster as they were typed, and the credentials
 * that they name. */
struct side_options {
    const char *address;
    struct credential_options login;
    struct cli_credentials credentials;
};

/* clang-format off */
#define SIDE_OPTIONS(prefix, o) \
    {prefix, .value = &(o)->address, .value_hint = "HOST:PORT"}, \
    {prefix "-user", .value = &(o)->login.user, .value_hint = "a name"}, \
    {prefix "-password-file", .value = &(o)->login.password_file, .value_hint = "a file"}, \
    {prefix "-tls", .flag = &(o)->login.tls}, \
    {prefix "-cacert", .value = &(o)->login.cacert, .value_hint = "a file"}, \
    {prefix "-cert", .value = &(o)->login.cert, .value_hint = "a file"}, \
    {prefix "-key", .value = &(o)->login.key, .value_hint = "a file"}, \
    {prefix "-sni", .value = &(o)->login.sni, .value_hint = "a host name"}
/* clang-format on */

static bool load_side_options(struct side_options *side, struct cli_target *out)
{
    out->credentials = &side->credentials;
    return parse_server_address(bytes_of_str(side->address), &out->server) == 0 &&
           credentials_load_into(&side->login, &side->credentials);
}

static int parse_mirror_options(int n, const char *const *args, struct side_options sides[2],
                                struct mirror_options *o, struct arg_list *keyspaces)
{
    const char *timeout = NULL;
    int64_t seconds = 30;
    const struct cli_option options[] = {
        SIDE_OPTIONS("--from", &sides[0]),
        SIDE_OPTIONS("--to", &sides[1]),
        {"--resnapshot", .flag = &o->may_resnapshot},
        {"--replace", .flag = &o->may_replace},
        {"--switch", .flag = &o->is_switchover},
        {"--timeout", .value = &timeout, .value_hint = "a number of seconds"}};
    const struct command_syntax syntax = {"mirror", options, sizeof options / sizeof *options,
                                          NULL};

    if (cli_parse_args(&syntax, n, args, keyspaces) != 0) return 2;
    if (sides[0].address == NULL || sides[1].address == NULL || keyspaces->n == 0)
        return usage_error("mirror: --from, --to and a keyspace are required; see `sennit "
                           "mirror --help`");
    for (struct arg_list earlier = *keyspaces; --earlier.n > 0;)
        if (arg_list_contains(&earlier, keyspaces->items[earlier.n]))
            return usage_error("mirror: keyspace '%s' is named twice", keyspaces->items[earlier.n]);
    if (timeout != NULL && !o->is_switchover)
        return usage_error("mirror: --timeout requires --switch");
    if (timeout != NULL &&
        (!parse_i64(bytes_of_str(timeout), &seconds) || seconds < 1 || seconds > TIMEOUT_S_MAX))
        return usage_error("mirror: --timeout must be 1 to %d seconds", TIMEOUT_S_MAX);
    o->timeout_ms = (uint64_t)seconds * 1000;
    return load_side_options(&sides[0], &o->from) && load_side_options(&sides[1], &o->to) ? 0 : 2;
}

/* ---- one keyspace ---- */

/* Retries the setup until it succeeds or fails permanently. Prints the reason for the first
 * retry. */
static enum mirror_result set_up_with_retries(struct mirror *m)
{
    enum mirror_result result;
    bool has_warned = false;

    while ((result = mirror_set_up(m)) == MIRROR_RETRY) {
        if (!has_warned && m->error[0] != 0)
            print_problem("%s: %s; retrying", m->keyspace, m->error);
        has_warned |= m->error[0] != 0;
        sleep_ms(RETRY_MS);
    }
    return result;
}

static void *keyspace_thread_main(void *arg)
{
    struct mirror *m = arg;
    enum mirror_result result = MIRROR_OK;

    while (result == MIRROR_OK && (result = mirror_follow(m)) == MIRROR_RETRY) {
        if (m->error[0] != 0) print_problem("%s: %s; retrying", m->keyspace, m->error);
        sleep_ms(RETRY_MS);
        result = set_up_with_retries(m);
    }
    if (result == MIRROR_FAILED) print_problem("%s: stopped: %s", m->keyspace, m->error);
    if (result == MIRROR_PROMOTED && !m->options->is_switchover)
        mirror_print_status(m, "stopped, because the target has been promoted");
    m->result = (int)result;
    return NULL;
}

/* Connects and checks one keyspace. Returns 0, or an exit code after printing an error. */
static int open_keyspace_mirror(struct mirror *m, const struct mirror_options *options,
                                const char *keyspace)
{
    enum mirror_result result = mirror_open(m, options, keyspace);

    if (result == MIRROR_OK) result = set_up_with_retries(m);
    if (result == MIRROR_FAILED) return print_problem("%s: %s", keyspace, m->error);
    if (result == MIRROR_OK) return 0;
    m->result = MIRROR_PROMOTED;
    if (options->is_switchover) return 0;
    return print_problem("%s: the target has been promoted; to delete its data, set MIRROR yes on "
                         "the target and use --replace",
                         keyspace);
}

/* ---- all keyspaces ---- */

/* A keyspace that fails does not stop the others. */
static int run_all_mirrors(struct mirror *mirrors, uint32_t n)
{
    pthread_t threads[CLI_ARGS_MAX] = {0};
    int code = 0;

    for (uint32_t i = 0; i < n && code == 0; i++)
        if (mirrors[i].result == 0 &&
            pthread_create(&threads[i], NULL, keyspace_thread_main, &mirrors[i]) != 0)
            code = print_problem("cannot start a thread; mirror fewer keyspaces in one process");
    if (code != 0 || mirrors[0].options->is_switchover) {
        if (code == 0) code = mirror_run_switchover(mirrors, n);
        /* Exit without joining the threads, which may be waiting for a server and have nothing to
         * save. */
        for (uint32_t i = 0; i < n; i++)
            if (threads[i] != 0) pthread_detach(threads[i]);
        fflush(NULL);
        _exit(code);
    }
    for (uint32_t i = 0; i < n; i++) {
        pthread_join(threads[i], NULL);
        if (mirrors[i].result == MIRROR_FAILED) code = 1;
    }
    return code;
}

int command_mirror(int n, const char *const *args)
{
    static struct side_options sides[2];
    struct mirror_options options = {0};
    struct arg_list keyspaces;
    uint32_t n_open = 0;

    if (has_help_flag(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    int code = parse_mirror_options(n, args, sides, &options, &keyspaces);
    if (code != 0) return code;
    struct mirror *mirrors = calloc((size_t)keyspaces.n, sizeof *mirrors);
    check(mirrors != NULL);
    for (; n_open < (uint32_t)keyspaces.n && code == 0; n_open++)
        code = open_keyspace_mirror(&mirrors[n_open], &options, keyspaces.items[n_open]);
    if (code == 0) code = run_all_mirrors(mirrors, n_open);
    for (uint32_t i = 0; i < n_open; i++)
        mirror_close(&mirrors[i]);
    free(mirrors);
    return code;
}
