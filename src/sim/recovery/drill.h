/* SPDX-License-Identifier: Apache-2.0 */
/* A *drill* is a run with two clusters, each with its own faults. The real tools (tool_host/tool.h)
 * copy the *source* to the *target*, the source dies, and ledger.h checks the copy. */
#pragma once

#include "sim/recovery/ledger.h"
#include "sim/tool_host/tool.h"

struct drill {
    struct world *source, *target;
    struct console *console; /* For the target. */
    struct console *source_console;
    struct ledger *ledger;
    struct prng prng;
    uint32_t n_tools;
};

/* Creates the target's world, which shares the source's virtual time. No server runs yet. */
struct world *drill_new_target(struct world *source, uint8_t salt);
/* Starts the workload and the faults of both clusters, and runs the plan's drill. */
void drill_run(struct world *source, struct world *target);

/* The variant of workload_ledger that ledger.h describes. */
extern const struct workload workload_ledger_leaderless;

/* The drills, for the field `drill` of a plan. See standby_drill.c and archive_drill.c. */
void standby_drill(struct drill *d);
/* Works like standby_drill(), but the keyspace `z` has one replica, and so may be suspended. */
void standby_outage_drill(struct drill *d);
void archive_drill(struct drill *d);

/* Returns the address of a random server of a cluster. */
struct cli_target drill_pick_server(struct drill *d, const struct world *cluster);
/* Starts a tool, and gives it a numbered name. */
struct tool *drill_start_tool(struct drill *d, const char *name, int (*main)(const void *arg),
                              const void *arg);
/* Runs the simulation until the tool has ended, and returns its exit code. */
int drill_await_tool(struct drill *d, struct tool *t);
/* Runs the simulation for a random time below `ms_max`. */
void drill_wait_randomly(struct drill *d, uint64_t ms_max);
/* Stops the source forever, together with the packets that it has sent. */
void drill_destroy_source(struct drill *d);
/* Checks DR4 for the reports that the source's servers have, after ledger_check_keys() of the
 * latest copy. */
void drill_check_reports(struct drill *d);
/* Returns the latest time that follows `label` in a tool's output, or 0. */
int64_t drill_find_time(struct tool *t, const char *label);
/* Returns the statement that follows "writes before" in a tool's output. Its time is 0 without one. */
struct completeness drill_find_completeness(struct tool *t);
