/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit server`, which loads the configuration and runs a server with
 * host_run(). */
#include <stdio.h>
#include <string.h>

#include "cli/cli.h"
#include "host/config/config_help.h"
#include "host/host.h"
#include "host/loop/loop.h"
#include "host/os/memory.h"

static void print_help(bool shows_all)
{
    struct mem mem = memory_new_allocator(0);
    struct buf flags = buf_new(&mem);

    if (shows_all) {
        config_format_help(&flags);
    } else {
        config_format_common_help(&flags);
        buf_putf(
            &flags,
            "\n`sennit server --help-all` also lists the other options, such as those for TLS.\n");
    }
    printf("usage: sennit server [options]\n\n%.*s\n", BYTES_ARGS(flags));
    fputs("Every option is also a line of the config file (`log-level = debug`) and an\n"
          "environment variable (SENNIT_LOG_LEVEL=debug). An option overrides the\n"
          "variable, which overrides the file.\n"
          "\n"
          "On SIGTERM, the server transfers leadership, flushes its data and exits with "
          "0.\n"
          "\n"
          "example: start a server, then a second server that joins the first\n"
          "  sennit server --data ./a\n"
          "  sennit server --data ./b --client 127.0.0.1:6380 --join 127.0.0.1:16379\n",
          stdout);
    buf_free(&flags);
}

int command_server(int n, const char *const *args)
{
    /* struct config is large, but the main thread's stack has enough space for it. */
    struct config config;
    struct config_secrets secrets;
    struct config_problems problems = {0};
    bool wants_all_help = false;

    for (int i = 0; i < n; i++)
        wants_all_help |= strcmp(args[i], "--help-all") == 0;
    if (wants_all_help || has_help_flag(n, args)) {
        print_help(wants_all_help);
        return 0;
    }
    loop_defer_sighup();
    config_load(&config, n, args, &problems);
    config_files_load(&config, &secrets, &problems);
    struct tls_credentials *tls = tls_credentials_load(&config, &problems);
    int code = 2;
    if (problems.n_errors == 0)
        code = host_run(&config, &secrets, tls, &problems);
    else
        print_config_problems(&problems);
    tls_credentials_free(tls);
    return code;
}
