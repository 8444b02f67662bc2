/* SPDX-License-Identifier: Apache-2.0 */
/* The steps that all drills share. See drill.h. */
#include "sim/recovery/drill.h"

#include <stdio.h>

#include "base/minmax.h"
#include "controller/retention/registrations.h"
#include "libclient/output/timestamp.h"
#include "sim/workloads/workload.h"

enum { TOOL_TIMEOUT_S = 120, TARGET_CLOCK_LAG_MS = 60000 };

struct world *drill_new_target(struct world *source, uint8_t salt)
{
    struct plan *plan = mem_alloc(&source->mem, sizeof *plan);

    *plan = *source->plan;
    plan->workload = NULL;
    plan->traits &= ~(uint32_t)PLAN_ANY_POLICY;
    memset(plan->policies, 0, sizeof plan->policies);
    struct world *target = world_new(plan, ~source->seed, salt, source->verbose);
    for (struct machine *m = target->machines; m < target->machines + plan->machines; m++) {
        snprintf(m->name, sizeof m->name, "t%u", m->index + 1);
        snprintf(m->client_address, sizeof m->client_address, "10.0.2.%u:6379", m->index + 1);
        /* Fencing tokens follow the clock, so a slow clock shows whether they were mirrored. */
        m->wall_offset_ms -= source->seed % 2 == 1 ? TARGET_CLOCK_LAG_MS : 0;
    }
    target->mutant = source->mutant;
    target->other = source;
    source->other = target;
    return target;
}

void drill_run(struct world *source, struct world *target)
{
    const bool is_leaderless = source->plan->workload == &workload_ledger_leaderless;
    const bool has_outages = source->plan->drill == standby_outage_drill;
    struct console *console = console_new(source);
    struct drill d = {source, target, console_new(target), console,
                      .prng = prng_for_stream(source->seed, PRNG_CLIENTS + 5301)};

    (void)console_call(console, "KEYSPACE CREATE scratch MODE raft SHARDS 1");
    const char *mode = prng_chance(&d.prng, 500) ? "raft" : "primary ACK 1";
    if (is_leaderless) mode = source->seed % 4 == 0 ? "paxos REPLICAS 3" : "multi REPLICAS 3";
    if (has_outages) mode = "raft REPLICAS 1";
    (void)console_call(console, "KEYSPACE CREATE z MODE %s SHARDS 2", mode);
    workload_begin(source);
    d.ledger = ledger_of(source);
    drill_wait_randomly(&d, 1000);
    faults_schedule_all(source);
    /* The checker reads one replica, which a fault could keep from the target's last writes. */
    if (!is_leaderless && !has_outages) faults_schedule_all(target);
    source->plan->drill(&d);
}

struct cli_target drill_pick_server(struct drill *d, const struct world *cluster)
{
    return tool_address(&cluster->machines[prng_below(&d->prng, cluster->plan->machines)]);
}

struct tool *drill_start_tool(struct drill *d, const char *name, int (*main)(const void *arg),
                              const void *arg)
{
    char numbered[24];

    snprintf(numbered, sizeof numbered, "%s%u", name, ++d->n_tools);
    return tool_start(d->target, d->source, numbered, main, arg);
}

int drill_await_tool(struct drill *d, struct tool *t)
{
    const uint64_t deadline_ns = d->target->time.now_ns + TOOL_TIMEOUT_S * NS_PER_SEC;

    while (t->is_running) {
        if (d->target->time.now_ns > deadline_ns)
            world_fail(d->target, "%s does not end: %s", t->name, tool_output(t));
        console_wait(d->console, 5);
    }
    return t->exit_code;
}

void drill_wait_randomly(struct drill *d, uint64_t ms_max)
{
    struct world *w = d->target;

    (void)world_run_until(w, w->time.now_ns + prng_below(&d->prng, ms_max * NS_PER_MS), NULL);
}

void drill_destroy_source(struct drill *d)
{
    world_log(d->source, "==== the source dies");
    d->target->other = NULL;
}

/* Combines a time with the first exception in a text. */
static struct completeness parse_completeness(int64_t time_ms, const char *text)
{
    struct completeness c = {.time_ms = time_ms};
    const char *at = strstr(text, "writes at ");
    char time[TIMESTAMP_TEXT_MAX];

    if (at != NULL && sscanf(at, "writes at %99[^ )] after %39[^)]", c.servers, time) == 2)
        check(timestamp_parse(time, &c.except_ms) == NULL);
    return c;
}

struct completeness drill_find_completeness(struct tool *t)
{
    return parse_completeness(drill_find_time(t, "writes before "), tool_output(t));
}

void drill_check_reports(struct drill *d)
{
    char text[COMPLETENESS_TEXT_SIZE];

    for (uint32_t i = 0; i < d->source->plan->machines; i++) {
        const struct process *p = d->source->machines[i].process;
        if (p == NULL || p->server == NULL) continue;
        const struct registration *r = registration_find_oldest(registrations_latest(p->server));
        if (r == NULL) continue;
        const struct bytes exception = private_names_copy_for(&r->exception, VIEWER_CLUSTER);
        snprintf(text, sizeof text, "%.*s", (int)exception.len, (const char *)exception.at);
        const struct completeness writes = parse_completeness(r->time_ms, text);
        ledger_check_report(d->ledger, &writes);
    }
}

int64_t drill_find_time(struct tool *t, const char *label)
{
    char text[TIMESTAMP_TEXT_MAX];
    int64_t latest_ms = 0, time_ms;

    for (const char *at = tool_output(t); (at = strstr(at, label)) != NULL;) {
        at += strlen(label);
        snprintf(text, sizeof text, "%.*s", (int)strcspn(at, "Z") + 1, at);
        check(timestamp_parse(text, &time_ms) == NULL);
        latest_ms = max_i64(latest_ms, time_ms);
    }
    return latest_ms;
}
