/* SPDX-License-Identifier: Apache-2.0 */
/* Runs an action of `sennit import --from` for one server or, with --all-masters, for every master
 * of a Redis Cluster, and migrates the users.
 *
 * With --all-masters, each master gets an ordinary import of its hash slots in a child process
 * (workers.h). These imports store the same positions as separate commands would, so an operator
 * can change between both ways. A switch and a rollback always cover all masters. */
#include <stdio.h>
#include <stdlib.h>

#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/actions/users.h"
#include "migrate/actions/workers.h"
#include "migrate/import.h"
#include "migrate/source/cluster.h"
#include "migrate/source/locator.h"
#include "migrate/source/sentinel.h"

struct server_import {
    const struct import_options *options;
    /* Without --all-masters, there is one master, and `masters` is not used. */
    uint32_t n_masters;
    struct source_master masters[SOURCE_MASTERS_MAX];
    struct address_list nodes;
};

/* The options for one master. The locator points to `options`, so the struct must not move. */
struct master_import {
    struct import_options options;
    char job_name[32];
};

static void master_import_open(struct master_import *m, const struct server_import *all,
                               uint32_t index)
{
    const struct source_master *master = &all->masters[index];

    m->options = *all->options;
    m->options.job_name = m->options.sentinel_master;
    if (m->options.all_masters) {
        m->options.source.server = master->address;
        /* The name must not depend on the address, which a failover changes. */
        snprintf(m->job_name, sizeof m->job_name, "redis-slot-%u",
                 redis_cluster_first_slot(master));
        m->options.job_name = m->job_name;
    }
    m->options.locator = source_locator_new(&m->options);
    /* A rollback must also work while a hash slot is being moved. */
    if (m->options.all_masters && m->options.action != IMPORT_ROLLBACK)
        source_locator_set_slots(m->options.locator, master, &all->nodes);
}

/* ---- finding the masters ---- */

static bool read_masters(struct server_import *all, struct import_source *s)
{
    struct source_info info;

    if (!source_read_info(s, &info)) return false;
    if (!info.is_cluster)
        return source_fail(s, "this is not a node of a Redis Cluster; omit --all-masters");
    return redis_cluster_read_masters(s, all->masters, &all->n_masters, &all->nodes) &&
           (all->n_masters > 0 || source_fail(s, "this node knows no master that has hash slots"));
}

/* Asks the first node of --from that replies. */
static bool find_masters(struct server_import *all)
{
    const struct import_options *options = all->options;
    struct import_source s;
    bool ok = false;

    for (uint32_t i = 0; !ok && i < options->source_addresses.n; i++) {
        const struct cli_target node = {options->source_addresses.at[i],
                                        options->source.credentials, NULL};
        ok = (source_open(&s, &node) && read_masters(all, &s)) || source_print_error(&s);
        source_close(&s);
    }
    return ok;
}

/* Connects to every master, which checks that its hash slots have not moved. Also reads the users,
 * unless `users` is NULL. */
static bool inspect_masters(const struct server_import *all, struct source_users *users)
{
    bool ok = true;

    for (uint32_t i = 0; ok && i < all->n_masters; i++) {
        struct master_import m;
        struct import_source s;
        master_import_open(&m, all, i);
        ok = source_connect(&s, &m.options)
                 ? users == NULL || source_users_read(users, &s, &m.options)
                 : source_print_error(&s);
        source_close(&s);
        source_locator_free(m.options.locator);
    }
    return ok;
}

/* ---- running the action ---- */

static int run_single_action(const struct import_options *options)
{
    if (options->action == IMPORT_SWITCH) return import_switch_main(options);
    if (options->action == IMPORT_ROLLBACK) return import_rollback_main(options);
    if (options->action == IMPORT_COMPARE) return import_compare_main(options);
    return import_follow_main(options);
}

static bool moves_writes(const struct import_options *options)
{
    return options->action == IMPORT_SWITCH || options->action == IMPORT_ROLLBACK;
}

static int run_for_master(const void *all, uint32_t index)
{
    struct master_import m;

    master_import_open(&m, all, index);
    const int exit_code = m.options.sentinel_master != NULL && moves_writes(&m.options)
                              ? sentinel_run_switch(&m.options, run_single_action)
                              : run_single_action(&m.options);
    source_locator_free(m.options.locator);
    return exit_code;
}

/* Follows all masters concurrently. Loads snapshots one at a time, so that the check of a size
 * limit includes the keys of the earlier masters. */
static bool run_for_all_masters(const struct server_import *all)
{
    const struct import_options *options = all->options;
    struct worker *workers = calloc_or_exit(all->n_masters, sizeof *workers);
    bool ok = true;

    for (uint32_t i = 0; i < all->n_masters; i++) {
        workers[i] = (struct worker){.run = run_for_master, .context = all, .index = i};
        endpoint_format(&all->masters[i].address, workers[i].label);
    }
    if (options->action == IMPORT_FOLLOW) {
        ok = workers_run(workers, all->n_masters, options->json);
        if (!ok) print_problem("the import of one master has failed, so all have been stopped");
    } else {
        for (uint32_t i = 0; i < all->n_masters && (ok || options->action == IMPORT_COMPARE); i++)
            ok &= workers_run(&workers[i], 1, options->json);
        ok = ok && inspect_masters(all, NULL);
        if (!options->json && ok) printf("finished all masters: %u\n", all->n_masters);
        if (ok && options->dry_run)
            print_note("warning: each master was checked alone; together, their keys may still "
                       "exceed a size limit");
        if (!ok && options->action == IMPORT_SNAPSHOT)
            print_problem("the import of the Redis Cluster is not complete");
    }
    free(workers);
    return ok;
}

static int run_action(const struct server_import *all)
{
    if (!all->options->all_masters || moves_writes(all->options)) return run_for_master(all, 0);
    return run_for_all_masters(all) ? 0 : 1;
}

/* Reads the users again after a successful switch, because the comparison may have taken long. A
 * source that has lost its data has probably lost its users too, but fails the switch. So users are
 * deleted only now. Without --users, only the users of an earlier command change. */
static bool finish_users(struct server_import *all, const struct source_users *before)
{
    const struct import_options *options = all->options;
    struct import_options with_users = *options;
    struct source_users users = {.lines = buf_new(before->lines.mem)};
    bool is_due = options->users;
    bool ok = is_due || source_users_await_switch(options, users.lines.mem, &is_due);

    with_users.users = true;
    all->options = &with_users;
    if (ok && is_due) {
        ok = inspect_masters(all, &users);
        users.has_warned = !options->users ||
                           bytes_equal(buf_bytes(&users.lines), buf_bytes(&before->lines));
        ok = ok && source_users_finish(&users, options, options->users);
    }
    all->options = options;
    buf_free(&users.lines);
    if (!ok)
        print_problem("sennit accepts writes, but its users may differ from the source's; run "
                      "--switch again");
    return ok;
}

/* Creates the users before any action that lets clients in, but only after a successful snapshot,
 * because a refused snapshot must change nothing. */
static int run_with_users(struct server_import *all, struct source_users *users)
{
    const struct import_options *options = all->options;
    const bool is_snapshot = options->action == IMPORT_SNAPSHOT;

    if ((options->users || is_snapshot || options->action == IMPORT_FOLLOW) &&
        (!inspect_masters(all, users) || (!is_snapshot && !source_users_migrate(users, options))))
        return 1;
    const int exit_code = run_action(all);
    if (exit_code != 0) return exit_code;
    if (options->action == IMPORT_SWITCH) return !finish_users(all, users);
    if (options->action == IMPORT_ROLLBACK) return !source_users_reopen(options, users->lines.mem);
    return is_snapshot && !source_users_migrate(users, options);
}

int import_server_main(const struct import_options *options)
{
    struct mem mem = memory_malloc_allocator();
    struct source_users users = {.lines = buf_new(&mem)};
    struct server_import *all = calloc_or_exit(1, sizeof *all);

    all->options = options;
    all->n_masters = 1;
    const int exit_code = !options->all_masters || find_masters(all) ? run_with_users(all, &users)
                                                                     : 1;
    buf_free(&users.lines);
    free(all);
    return exit_code;
}
