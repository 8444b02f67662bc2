/* SPDX-License-Identifier: Apache-2.0 */
/* Implements switch_check.h. */
#include "migrate/switch/switch_check.h"

#include <stdio.h>
#include <stdlib.h>

#include "backup/load.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "libclient/output/json_print.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/compare/change_tracker.h"
#include "migrate/source/locator.h"

enum { POSTPONED_SHOWN_MAX = 10 };

struct checked_master {
    struct import_options options; /* Lead to this master, also after a failover. */
    struct change_tracker tracker;
    struct compare_request request;
    struct comparison *comparison;
};

#define FOR_EACH_MASTER(m, k)                                                                      \
    for (struct checked_master *m = (k)->masters; m < (k)->masters + (k)->n_masters; m++)

/* ---- opening and closing ---- */

void switch_check_close(struct switch_check *k)
{
    FOR_EACH_MASTER (m, k) {
        if (m->comparison != NULL) compare_close(m->comparison);
        tracker_close(&m->tracker);
        source_locator_free(m->options.locator);
    }
    free(k->masters);
    *k = (struct switch_check){.session = k->session};
}

/* Reads the changes of all masters, because Redis disconnects a subscriber that falls behind. */
static bool on_batch(void *context)
{
    struct switch_check *k = context;

    FOR_EACH_MASTER (m, k)
        if (!tracker_poll(&m->tracker)) return false;
    return !switchover_is_interrupted() || print_failure("the comparison was interrupted");
}

static bool open_masters(struct switch_check *k)
{
    struct switch_session *s = k->session;

    k->mem = memory_malloc_allocator();
    k->masters = calloc_or_exit(s->n_masters, sizeof *k->masters);
    for (struct switch_master *from = s->masters; k->n_masters < s->n_masters; from++) {
        struct checked_master *m = &k->masters[k->n_masters++];
        const struct endpoint server = apply_current_server(from->applier);
        m->options = *s->options;
        m->options.source.server = m->options.source_addresses.at[0] = from->source.target.server;
        m->options.source_addresses.n = 1;
        m->options.sentinel_master = NULL;
        m->options.all_masters = false;
        m->options.locator = source_locator_new(&m->options);
        if (m->options.target.server.port != 0) m->options.target.server = server;
        tracker_init(&m->tracker, &from->source, &k->mem);
        m->request = (struct compare_request){
            .on_batch = on_batch, .context = k, .tracker = &m->tracker, .applier = from->applier};
        m->comparison = compare_open(&m->options, &m->request);
        if (m->comparison == NULL) return false;
    }
    return true;
}

/* Sets `is_tracking` if every master reports its changes. */
static bool start_tracking(struct switch_check *k)
{
    struct switch_session *s = k->session;

    for (uint32_t i = 0; i < k->n_masters; i++) {
        struct checked_master *m = &k->masters[i];
        struct switch_master *from = &s->masters[i];
        if (s->is_scanned) {
            if (!tracker_start_events(&m->tracker)) return false;
            if (!m->tracker.events.link.is_open) return true;
            continue;
        }
        if (!source_read_info(&from->source, &from->info)) return source_print_error(&from->source);
        if (!tracker_start_psync(&m->tracker, &m->options, &from->info) ||
            !compare_wait_for_import(m->comparison))
            return false;
        tracker_ignore_until(&m->tracker, apply_last_position(from->applier));
    }
    return k->is_tracking = true;
}

/* ---- passes ---- */

bool switch_check_is_outdated(const struct switch_check *k)
{
    FOR_EACH_MASTER (m, k)
        if (m->tracker.has_changed_all) return true;
    return false;
}

static uint64_t count_changes(const struct change_tracker *t)
{
    return t->events.changed.index.count + (t->flushed_databases != 0);
}

static bool catch_up(struct switch_check *k)
{
    FOR_EACH_MASTER (m, k)
        if (!tracker_catch_up(&m->tracker)) return false;
    return true;
}

/* After STEP_FREEZE, the switch itself has waited. */
static bool wait_for_import(const struct switch_check *k, struct checked_master *m)
{
    return k->session->driver.freeze_ms != 0 || compare_wait_for_import(m->comparison);
}

static bool compare_all_keys(struct switch_check *k)
{
    FOR_EACH_MASTER (m, k) {
        struct key_set covered = tracker_take_keys(&m->tracker);
        key_set_clear(&covered);
        m->request.counts = (struct compare_counts){0};
        m->request.limits = (struct pass_limits){0};
        if (!wait_for_import(k, m) || !compare_all(m->comparison)) return false;
    }
    return true;
}

static bool compare_changed_keys(struct switch_check *k, struct pass_limits limits)
{
    FOR_EACH_MASTER (m, k) {
        if (m->tracker.has_changed_all || count_changes(&m->tracker) == 0) continue;
        const uint64_t flushed = m->tracker.flushed_databases;
        struct key_set keys = tracker_take_keys(&m->tracker);
        m->request.limits = limits;
        const bool ok = wait_for_import(k, m) && compare_key_set(m->comparison, &keys, flushed);
        key_set_clear(&keys);
        if (!ok) return false;
    }
    return true;
}

/* ---- the steps ---- */

/* Adds up the counts after a pass, and decides whether the switch may continue. */
static enum switch_result conclude(struct switch_check *k, bool is_complete)
{
    struct switchover *driver = &k->session->driver;
    bool is_denied = false;

    is_complete = is_complete && catch_up(k);
    k->counts = (struct compare_counts){0};
    FOR_EACH_MASTER (m, k) {
        k->counts.keys += m->request.counts.keys;
        k->counts.different += m->request.counts.different;
        k->counts.changing += count_changes(&m->tracker);
        k->counts.rounded += m->request.counts.rounded;
        k->counts.module_keys += m->request.counts.module_keys;
        is_denied |= m->request.is_denied || m->tracker.is_denied;
    }
    driver->n_changed = switch_check_is_outdated(k) ? 0 : k->counts.changing;
    if (k->counts.different > 0)
        return switchover_explain(
            driver, SWITCH_FAILED,
            "%llu keys differ between the source and sennit, and --compare lists them; %s",
            (unsigned long long)k->counts.different,
            k->counts.different == k->counts.rounded
                ? "only JSON numbers are rounded; to accept that, add --no-compare"
                : "start the import again with --follow and --overwrite, or add --no-compare");
    /* Without PSYNC, the last pass compares all keys if the earlier ones are outdated. */
    if (k->session->is_scanned) return switch_done_if(is_complete);
    if (is_complete && switch_check_is_outdated(k))
        return switchover_explain(driver, SWITCH_RESTART,
                                  "a command such as FLUSHALL or SWAPDB has outdated the "
                                  "comparison, which --no-compare would skip");
    if (is_complete || !is_denied) return switch_done_if(is_complete);
    /* In release 0.4.0, a switch with PSYNC needed no permission to read keys. */
    print_warning("switching without a comparison, because a user lacks a permission");
    driver->skips_comparison = true;
    return SWITCH_DONE;
}

enum switch_result switch_check_begin(struct switch_check *k)
{
    if (!open_masters(k) || !start_tracking(k)) return conclude(k, false);
    return k->is_tracking ? conclude(k, compare_all_keys(k)) : SWITCH_DONE;
}

enum switch_result switch_check_continue(struct switch_check *k)
{
    const struct switch_session *s = k->session;
    const bool is_proof = s->is_scanned && s->driver.freeze_ms != 0;

    if ((k->masters == NULL && !open_masters(k)) || !catch_up(k)) return conclude(k, false);
    if (!k->is_tracking || (is_proof && switch_check_is_outdated(k)))
        return conclude(k, compare_all_keys(k));
    return conclude(k,
                    compare_changed_keys(k, is_proof ? (struct pass_limits){0} : s->driver.limits));
}

void switch_check_report(const struct switch_check *k, struct buf *doc)
{
    const struct switchover *driver = &k->session->driver;
    const bool is_compared = !driver->skips_comparison && driver->freeze_ms != 0;
    char text[LOAD_KEY_TEXT_MAX];
    uint32_t database, n = 0;
    struct bytes key;

    FOR_EACH_MASTER (m, k)
        for (struct cursor at = cursor_of(buf_bytes(&m->tracker.events.changed.keys));
             is_compared && n < POSTPONED_SHOWN_MAX && key_set_next(&at, &database, &key); n++)
            print_warning("database %u, key '%s': its latest changes were not compared", database,
                          load_format_key(key, text));
    if (doc != NULL) json_add_bool(doc, "compared", is_compared);
    /* The result of a switch without PSYNC has always had this member. */
    if (doc != NULL && (is_compared || k->session->is_scanned)) compare_add_json(doc, &k->counts);
    if (doc == NULL && is_compared) compare_print_counts(&k->counts);
    if (doc == NULL && driver->skips_comparison) puts("the keys were not compared");
}
