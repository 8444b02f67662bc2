/* SPDX-License-Identifier: Apache-2.0 */
/* The drill for `sennit mirror --all`. In each round, two mirror processes are started, suspended
 * and killed at random, and then the target is promoted and checked. The next round turns the
 * target into a standby again with --replace, which sends the difference. The source dies in the
 * last round. Besides the rules of ledger.h:
 *
 *  SB1  A mirror process stops only after a promotion. In particular, the source keeps its log.
 *  SB2  A promotion fails only before the first snapshot is complete.
 *  SB3  The standby catches up, and --compare then reports no difference despite further writes.
 *  SB4  --compare reports a changed value.
 *  SB5  A standby that has caught up reports its cut to the source. */
#include <stdio.h>

#include "base/minmax.h"
#include "controller/retention/registrations.h"
#include "data/mirror_cursor.h"
#include "mirror/mirror.h"
#include "sim/exemption.h"
#include "sim/recovery/drill.h"

enum {
    JOURNAL_WAIT_MS = 1500,
    OUTAGE_MS = 14000,
    MIRRORS = 2,
    ROUNDS = 2,
    ATTEMPTS_MAX = 30,
    CATCH_UP_TIMEOUT_S = 90,
    COMPARE_MS = 30000
};

struct standby_drill {
    struct drill *d;
    bool has_outages;
    struct tool *mirrors[MIRRORS];
};

static int run_mirror(const void *options)
{
    return mirror_run(options);
}

static int run_promote(const void *options)
{
    return mirror_promote(options);
}

static int run_compare(const void *options)
{
    return mirror_compare(options);
}

static struct tool *start_tool(struct drill *d, const char *name, int (*main)(const void *options),
                               bool may_replace)
{
    struct mirror_options o = {.may_replace = may_replace, .timeout_ms = COMPARE_MS};

    o.from = drill_pick_server(d, d->source);
    o.to = drill_pick_server(d, d->target);
    return drill_start_tool(d, name, main, &o);
}

static bool has_printed(struct tool *t, const char *text)
{
    return strstr(tool_output(t), text) != NULL;
}

/* ---- mirroring ---- */

/* A process may also end because its first server is down. */
static void check_not_stopped(struct drill *d, struct tool *t)
{
    if (t != NULL && (has_printed(t, "stopped:") || has_printed(t, " --re")))
        world_fail(d->target, "%s has stopped (SB1): %s", t->name, tool_output(t));
}

/* Returns whether a process follows the source, and has completed each snapshot that it began. */
static bool is_following(struct tool *t)
{
    const char *output = tool_output(t);
    char following[64], dropped[64];

    for (const char *end = output; (end = strstr(end, ": copying a snapshot")) != NULL; end++) {
        const char *name = end;
        while (name > output && name[-1] != '\n')
            name--;
        snprintf(following, sizeof following, "%.*s: following", (int)(end - name), name);
        snprintf(dropped, sizeof dropped, "%.*s: dropped", (int)(end - name), name);
        if (strstr(end, following) == NULL && strstr(end, dropped) == NULL) return false;
    }
    return has_printed(t, "own: following the source");
}

/* Starts a mirror process, and waits until that process has applied a cut. */
static void start_following(struct standby_drill *s, bool may_replace)
{
    struct drill *d = s->d;
    const uint64_t deadline_ns = d->target->time.now_ns + CATCH_UP_TIMEOUT_S * NS_PER_SEC;
    struct tool **t = &s->mirrors[0];

    do {
        if (*t == NULL || !(*t)->is_running) *t = start_tool(d, "mirror", run_mirror, may_replace);
        console_wait(d->console, 50);
        check_not_stopped(d, *t);
        if (d->target->time.now_ns > deadline_ns)
            world_fail(d->target, "the standby does not catch up (SB3): %s", tool_output(*t));
    } while (!is_following(*t));
    d->source->report.marks[MARK_difference_snapshots] += has_printed(*t, "keys that differ");
}

static bool has_received_cut(const struct world *source)
{
    for (uint32_t i = 0; i < source->plan->machines; i++) {
        const struct process *p = source->machines[i].process;
        if (p == NULL || p->server == NULL) continue;
        const struct registration *r = registration_find_oldest(registrations_latest(p->server));
        if (r != NULL && r->time_ms != 0) return true;
    }
    return false;
}

static void check_cut_is_reported(struct drill *d)
{
    const uint64_t deadline_ns = d->target->time.now_ns + CATCH_UP_TIMEOUT_S * NS_PER_SEC;

    while (!has_received_cut(d->source)) {
        if (d->target->time.now_ns > deadline_ns)
            world_fail(d->target, "the standby does not report its cut (SB5)");
        console_wait(d->console, 50);
    }
}

static void disturb_mirrors(struct standby_drill *s)
{
    struct drill *d = s->d;
    struct tool **t = &s->mirrors[prng_chance(&d->prng, 300)];

    check_not_stopped(d, *t);
    if (*t != NULL && (*t)->is_running && prng_chance(&d->prng, 400)) {
        tool_suspend(*t, prng_below(&d->prng, 4 * NS_PER_SEC));
        return;
    }
    tool_kill(*t);
    drill_wait_randomly(d, 300);
    *t = start_tool(d, "mirror", run_mirror, false);
}

/* Kills the processes in the middle of a journal, which a random moment would seldom hit. A bulk
 * string that starts with RECORD_IN_JOURNAL is the state of a record or of the journal's head. */
static void kill_mirrors_in_journal(struct standby_drill *s)
{
    static const char text[] = {'\r', '\n', RECORD_IN_JOURNAL, 0};
    bool has_ended = false;

    for (int i = 0; i < MIRRORS; i++)
        if (s->mirrors[i] != NULL)
            tool_kill_at_text(s->mirrors[i], text, (uint32_t)prng_range(&s->d->prng, 1, 3));
    for (int ms = 0; ms < JOURNAL_WAIT_MS && !has_ended; ms++) {
        console_wait(s->d->console, 1);
        for (int i = 0; i < MIRRORS; i++)
            has_ended |= s->mirrors[i] != NULL && !s->mirrors[i]->is_running;
    }
}

static void kill_mirrors(struct standby_drill *s)
{
    for (int i = 0; i < MIRRORS; i++) {
        tool_kill(s->mirrors[i]);
        s->mirrors[i] = NULL;
    }
}

/* ---- comparing ---- */

/* Keeps changing a key of the source while a tool runs, so that a change is always in flight. */
static void write_while_running(struct drill *d, const struct tool *t)
{
    const uint64_t deadline_ns = d->target->time.now_ns + COMPARE_MS * NS_PER_MS;

    while (t->is_running && d->target->time.now_ns < deadline_ns) {
        (void)console_call(d->source_console, "INCR own:counter");
        drill_wait_randomly(d, 20);
    }
}

/* Returns a tool that has found the clusters equal, or has listed a key of "own". The catalog is
 * read only once, so a change of the catalog that is in flight needs another attempt. */
static struct tool *compare_clusters(struct drill *d, bool is_mirrored)
{
    struct tool *t = NULL;

    for (int i = 0; i < ATTEMPTS_MAX; i++) {
        t = start_tool(d, "compare", run_compare, false);
        if (is_mirrored) write_while_running(d, t);
        const bool has_failed = drill_await_tool(d, t) != 0;
        if (!has_failed || !EXEMPT(comparison_repeated, !has_printed(t, "\"own:"))) return t;
        console_wait(d->console, 500);
    }
    world_fail(d->target, "--compare keeps failing (SB3): %s", tool_output(t));
}

static void check_no_difference(struct drill *d)
{
    ledger_set_activity(d->ledger, LEDGER_WITHOUT_OPERATOR);
    struct tool *t = compare_clusters(d, true);
    ledger_set_activity(d->ledger, LEDGER_ALL);
    if (t->exit_code != 0)
        world_fail(d->target, "--compare reports a false difference (SB3): %s", tool_output(t));
    d->source->report.marks[MARK_comparisons]++;
}

static void check_difference_is_found(struct drill *d)
{
    (void)console_call(console_new(d->source), "SET own:probe source");
    (void)console_call(d->console, "SET own:probe target");
    struct tool *t = compare_clusters(d, false);
    if (!has_printed(t, "own:probe"))
        world_fail(d->target, "--compare misses a changed value (SB4): %s", tool_output(t));
}

/* ---- promoting ---- */

/* Returns the tool that has promoted the target, or NULL if the first snapshot is incomplete. */
static struct tool *promote(struct drill *d, bool may_be_incomplete)
{
    struct tool *t = NULL;

    for (int i = 0; i < ATTEMPTS_MAX; i++) {
        t = start_tool(d, "promote", run_promote, false);
        if (prng_chance(&d->prng, 200)) {
            drill_wait_randomly(d, 100);
            tool_kill(t);
        }
        const bool has_succeeded = drill_await_tool(d, t) == 0;
        if (may_be_incomplete &&
            has_printed(t, has_succeeded ? "nothing to promote" : "snapshot is not complete"))
            return NULL;
        if (EXEMPT(promotion_before_keyspaces, may_be_incomplete && has_succeeded &&
                                                   has_printed(t, "default: promoted\n") &&
                                                   !has_printed(t, "own: promoted")))
            return NULL;
        if (has_succeeded) return t;
        console_wait(d->console, 300);
    }
    world_fail(d->target, "the promotion keeps failing (SB2): %s", tool_output(t));
}

/* Returns the time that a promotion has printed for a keyspace, or 0. */
static int64_t find_promotion_time(void *tool, struct bytes keyspace)
{
    char label[96];

    snprintf(label, sizeof label, "%.*s: promoted with the source's writes before ",
             (int)keyspace.len, (const char *)keyspace.at);
    return drill_find_time(tool, label);
}

static void promote_and_check(struct standby_drill *s, bool may_be_incomplete)
{
    struct drill *d = s->d;

    for (int i = 0; i < MIRRORS; i++) {
        check_not_stopped(d, s->mirrors[i]);
        if (prng_chance(&d->prng, 600)) tool_kill(s->mirrors[i]);
    }
    struct tool *t = promote(d, may_be_incomplete);
    ledger_set_activity(d->ledger, LEDGER_PAUSED);
    if (t != NULL) {
        d->source->report.marks[MARK_finished_journals] += has_printed(t, "finishing the last cut");
        const struct completeness writes = drill_find_completeness(t);
        const int64_t cut_ms = max_i64(writes.time_ms, drill_find_time(t, "later writes up to "));
        ledger_check_keys(d->ledger, d->console,
                          &(struct copy_times){cut_ms, writes, find_promotion_time, t});
        drill_check_reports(d);
        ledger_check_locks_and_ids(d->ledger, d->console);
    }
    kill_mirrors(s);
}

static void start_stopped_servers(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process == NULL) world_start_server(w, i);
}

/* Kills a server of the source for long enough that the mirror suspends keyspaces. */
static void cause_outage(struct drill *d)
{
    struct machine *m = &d->source->machines[prng_below(&d->prng, d->source->plan->machines)];

    world_kill_server(d->source, m->index, false);
    m->should_restart = false;
    console_wait(d->console, OUTAGE_MS);
    if (prng_chance(&d->prng, 400)) start_stopped_servers(d->source);
    drill_wait_randomly(d, 3000);
}

static void run_round(struct standby_drill *s, int round)
{
    struct drill *d = s->d;
    const bool may_be_incomplete = round == 0 && prng_chance(&d->prng, 300);

    if (round > 0) console_call_for_keyspaces(d->console, "KEYSPACE ALTER", "MIRROR yes");
    ledger_set_activity(d->ledger, LEDGER_ALL);
    if (!may_be_incomplete) start_following(s, round > 0);
    if (!may_be_incomplete && prng_chance(&d->prng, 250)) {
        check_no_difference(d);
        check_cut_is_reported(d);
    }
    for (uint64_t n = prng_below(&d->prng, 4) + may_be_incomplete; n > 0; n--) {
        drill_wait_randomly(d, 800);
        disturb_mirrors(s);
    }
    /* Longer than it takes for an unreachable replica to become an exception. */
    drill_wait_randomly(d, d->source->plan->workload == &workload_ledger_leaderless ? 8000 : 1200);
    if (s->has_outages && !may_be_incomplete) cause_outage(d);
    if (prng_chance(&d->prng, 500)) kill_mirrors_in_journal(s);
    if (round == ROUNDS - 1) drill_destroy_source(d);
    promote_and_check(s, may_be_incomplete);
    if (s->has_outages && round < ROUNDS - 1) start_stopped_servers(d->source);
    if (!may_be_incomplete && round < ROUNDS - 1 && prng_chance(&d->prng, 400))
        check_difference_is_found(d);
}

static void run_rounds(struct standby_drill s)
{
    for (int round = 0; round < ROUNDS; round++)
        run_round(&s, round);
}

void standby_drill(struct drill *d)
{
    run_rounds((struct standby_drill){.d = d});
}

void standby_outage_drill(struct drill *d)
{
    run_rounds((struct standby_drill){.d = d, .has_outages = true});
}
