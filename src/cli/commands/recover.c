/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the options of `sennit recover` and calls recover_run() in host/recover.c, which
 * does the work. */
#include <stdio.h>

#include "cli/cli.h"
#include "host/recover.h"

static const char help[] =
    "usage: sennit recover --data DIR [--yes]\n"
    "\n"
    "  Turns a stopped server into a single-server cluster. Use this only when a\n"
    "  majority of the servers is permanently lost. Choose the survivor with the most\n"
    "  recent logs: without --yes, the command only reports each shard's log index\n"
    "  and the writes that may be lost. Afterwards, other members of the old cluster\n"
    "  are refused, and must rejoin with empty data directories.\n"
    "\n"
    "  --data DIR               data directory of the server (default ./sennit-data)\n"
    "  --yes                    perform the recovery; copy DIR first if you can\n"
    "\n"
    "example: do a dry run, recover (which can lose acknowledged writes), and start\n"
    "  sennit recover --data ./a\n"
    "  sennit recover --data ./a --yes\n"
    "  sennit server --data ./a\n";

int command_recover(int n, const char *const *args)
{
    const char *data = "./sennit-data";
    bool yes = false;
    const struct cli_option options[] = {
        {"--data", .value = &data, .value_hint = "a value: the data directory"},
        {"--yes", .flag = &yes},
        {0}};
    struct arg_list words;

    if (print_help_if_requested(help, n, args)) return 0;
    if (cli_parse_args("recover", options, NULL, n, args, &words) != 0) return 2;
    if (words.n > 0)
        return usage_error("recover: unknown argument '%s'; pass the data directory with --data",
                           words.items[0]);
    const int code = recover_run(data, yes);
    if (code == 0 && !yes) puts("this was a dry run; run the command again with --yes to recover");
    return code;
}
