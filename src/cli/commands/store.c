/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit store`, which changes the store of a stopped server. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/file_error.h"
#include "base/text.h"
#include "cli/cli.h"
#include "host/engine/store_dir.h"
#include "host/os/memory.h"
#include "store/lost_ranges.h"

enum { MEMORY_BYTES = 256 << 20 };

static const struct subcommand subcommands[] = {
    {"downgrade", 0, 0, "downgrade [--data DIR]",
     "convert a stopped server's store to the format of sennit 0.3",
     "  A downgrade is possible until the cluster has reached feature level 5.\n"
     "\n"
     "example:\n"
     "  sennit store downgrade --data ./a\n"},
    {"accept-loss", 0, 0, "accept-loss --shard N --yes [--data DIR]",
     "treat the records that a corrupt file has destroyed as deleted",
     "  Stop the server first. Accept a loss only if the shard has no healthy replica\n"
     "  and no backup.\n"
     "\n"
     "example: give up the destroyed keys of shard 7 permanently\n"
     "  sennit store accept-loss --shard 7 --yes --data ./a\n"},
};

static const struct subcommand_table subcommand_table = {
    "store", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --data DIR               data directory of the server (default ./sennit-data)\n"
    "  --shard N                the shard that the log and `sennit status` name\n"
    "  --yes                    confirm that the lost keys may count as absent\n",
    "example: go back to the previous release\n"
    "  sennit store downgrade --data ./a\n"};

static int report_data_dir_error(const struct data_dir_error *why)
{
    fprintf(stderr, "sennit: %s\n", why->text);
    return why->exit_code;
}

static int downgrade_store(const struct store_dir_config *config)
{
    struct data_dir_error why;

    if (!store_dir_downgrade(config, &why)) return report_data_dir_error(&why);
    puts("converted the store; start this server with the earlier release");
    return 0;
}

static int accept_shard_data_loss(const struct store_dir_config *config, uint32_t shard)
{
    struct mem mem = memory_malloc_allocator();
    struct data_dir_error why;
    struct kv_rocksdb *engine = store_dir_open(config, &why);

    if (engine == NULL) return report_data_dir_error(&why);
    struct accept_loss_job j = accept_loss_job_new(kv_rocksdb_as_kv(engine), &mem,
                                                   (struct group_id){shard});
    const int error = kv_rocksdb_run_job(engine, &j.job);
    kv_rocksdb_close(engine);
    if (error == ENOENT)
        fprintf(stderr, "sennit: the store has no data of shard %u\n", shard);
    else if (error != 0)
        fprintf(stderr, "sennit: cannot change the store: %s; %s\n", file_error_text(error),
                file_error_remedy(error));
    else if (j.had_loss)
        printf("the lost records of shard %u now count as deleted\n", shard);
    else
        printf("shard %u has no lost records; nothing was changed\n", shard);
    return error != 0;
}

/* Runs accept-loss for `shard`, or downgrade if `shard` is 0. */
static int run_on_data_dir(const char *data, uint32_t shard)
{
    const struct log log = {.fd = STDERR_FILENO, .level = LOG_INFO};
    struct data_dir_error why;
    struct data_dir dir;

    if (!data_dir_open_existing(&dir, data, &why)) return report_data_dir_error(&why);
    const struct store_dir_config config = {.dir = &dir, .log = &log, .memory_bytes = MEMORY_BYTES};
    const int code = shard == 0 ? downgrade_store(&config) : accept_shard_data_loss(&config, shard);
    data_dir_close(&dir);
    return code;
}

int command_store(int n, const char *const *args)
{
    const char *data = "./sennit-data", *shard = NULL;
    bool yes = false;
    const struct cli_option options[] = {
        {"--data", .value = &data, .value_hint = "a value: the data directory"},
        {"--shard", .value = &shard, .value_hint = "a value: the number of a shard"},
        {"--yes", .flag = &yes},
        {0}};
    struct arg_list words;
    int64_t number;

    if (print_subcommand_help_if_requested(&subcommand_table, n, args)) return 0;
    if (cli_parse_args("store", options, NULL, n, args, &words) != 0) return 2;
    if (words.n == 1 && strcmp(words.items[0], "downgrade") == 0)
        return shard == NULL ? run_on_data_dir(data, 0)
                             : usage_error("store downgrade: --shard does not apply");
    if (words.n != 1 || strcmp(words.items[0], "accept-loss") != 0)
        return usage_error("store: expected downgrade or accept-loss");
    /* Refuse shard 0, the meta shard. Running with incomplete cluster metadata could delete
     * replicas, or admit clients without a password. */
    if (shard == NULL || !parse_i64(bytes_of_str(shard), &number) || number < 1 ||
        number > INT32_MAX)
        return usage_error("store accept-loss: --shard needs a number from 1; if the cluster "
                           "metadata is lost, restore a backup");
    if (!yes)
        return usage_error("store accept-loss: the lost keys will count as absent; add --yes");
    return run_on_data_dir(data, (uint32_t)number);
}
