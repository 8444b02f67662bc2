/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit backup --follow`, which decides when generations begin and end.
 *
 * The previous generation continues until the next one can restore all keyspaces, so that a
 * periodic full backup leaves no gap. Below feature level 5, format1/follow.h writes the
 * generations. When the level rises, its generation is the previous one. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/archive/follow/maintenance.h"
#include "backup/archive/format1/follow.h"
#include "backup/archive/read/stored_generation.h"
#include "backup/archive/write/cluster_recorder.h"
#include "backup/archive/write/takeover.h"
#include "backup/archive/write/writer_claim.h"
#include "base/minmax.h"
#include "host/os/clock.h"
#include "host/os/entropy.h"
#include "host/os/memory.h"
#include "libclient/job_mode.h"
#include "libclient/output/timestamp.h"
#include "libclient/report.h"
#include "libclient/tool_mutant.h"
#include "meta/registration/registration.h"
#include "mirror/feed/completeness_text.h"

enum {
    WAIT_MS = 50,
    SHARED_WAIT_MS = 5,
    RETRY_DELAY_MS = 5000,
    /* Storage that damages every generation must not cause one full backup after another. */
    REPAIR_INTERVAL_MS = 10 * 60 * 1000,
    REPORT_INTERVAL_MS = 5000,
    /* After this time without a report, the cluster shows its own job as failing. */
    BLOCKED_MS = 12000,
    REPORT_NAME_MAX = 255,
    CLAIM_CHECK_INTERVAL_MS = 2000,
    S3_CLAIM_CHECK_INTERVAL_MS = 30000,
    STOP_TIMEOUT_S = 20, /* For the last upload after a signal. */
};

#define EXITED_TEXT "`sennit backup --follow` has exited"

struct continuous_backup {
    struct archive_options options; /* Its target is that of `source`. */
    struct mem mem;
    struct backup_source source;
    struct archive archive;
    struct writer_claim claim;
    struct format1_backup format1;
    bool has_format1;
    struct cluster_recorder recorders[2];
    /* The recorders of the newest generation with a complete span and of the next one, or NULL. */
    struct cluster_recorder *current, *next;
    uint32_t unused_number;      /* A generation without any span, which is started again, or 0. */
    bool has_abandoned_segments; /* `next` may have segments of earlier writers' attempts. */
    struct archive_span reported_span;   /* The newest complete span that is sure to remain. */
    struct completeness reported_writes; /* What a restore of that span is known to have. */
    int64_t loaded_ms;  /* The newest time that the archive had when this writer started. */
    int64_t offered_ms; /* The last time for which the claim was checked. */
    struct maintenance *maintenance;
    uint32_t last_current; /* The number of the latest generation that has been the current one. */
    bool is_corrupt;       /* That generation has a corrupt or missing segment, or wrong data. */
    struct maintenance_findings findings;
    uint64_t retry_due_ms, repair_due_ms, report_due_ms, claim_due_ms;
    bool should_retry;  /* A generation has begun, so failures to begin another are retried. */
    char failure[256];  /* The last problem, until a new time becomes restorable. */
    uint64_t active_ms; /* When the job has last reported or stored a new time, or 0. */
    bool is_report_refused;
    bool has_store_failed; /* Writing a segment has failed. */
};

static volatile sig_atomic_t is_stopping, is_out_of_time;

static void on_signal(int number)
{
    if (is_stopping) is_out_of_time = 1;
    if (number != SIGALRM) alarm(STOP_TIMEOUT_S);
    is_stopping = 1;
}

static bool is_interrupted(void)
{
    return is_out_of_time;
}

static struct archive_span last_complete_span(const struct cluster_recorder *r)
{
    return span_list_last_complete(&r->writer.state.spans);
}

/* ---- reporting ---- */

static const char *current_problem(const struct continuous_backup *f)
{
    const struct cluster_recorder *r = f->current != NULL ? f->current : f->next;

    if (f->is_corrupt && f->findings.part[0] == 0 && r != NULL && r->problem[0] == 0)
        return "a file of the backup is corrupt or missing, so the latest times cannot be restored "
               "until a new full backup is complete";
    return r != NULL && r->problem[0] != 0 ? r->problem : NULL;
}

static void remember_failure(struct continuous_backup *f, const char *problem)
{
    snprintf(f->failure, sizeof f->failure, "%s", problem);
}

/* Notes that this process has made a new time restorable. */
static void note_success(struct continuous_backup *f)
{
    f->active_ms = clock_ms();
    if (f->failure[0] == 0 || current_problem(f) != NULL) return;
    f->failure[0] = 0;
    f->report_due_ms = 0;
}

/* `writes` describes the end of the span. It is NULL in format 1, which has no states. */
static void print_span(struct continuous_backup *f, struct archive_span span,
                       const struct completeness *writes)
{
    const int64_t last_ms = max_i64(f->reported_span.to_ms, f->loaded_ms);
    char from[TIMESTAMP_TEXT_MAX], last[TIMESTAMP_TEXT_MAX];

    if (span.to_ms <= f->reported_span.to_ms || span.to_ms < f->loaded_ms) return;
    timestamp_format(span.from_ms, from);
    if (last_ms != 0 && span.from_ms > last_ms + 1)
        print_warning(
            "gap in the backup: times between %s and %s cannot be restored for all keyspaces",
            timestamp_format(last_ms, last), from);
    if (span.from_ms != f->reported_span.from_ms) printf("following: restorable from %s\n", from);
    if (f->reported_writes.time_ms == 0) f->report_due_ms = 0;
    f->reported_span = span;
    if (writes == NULL)
        f->reported_writes = (struct completeness){.time_ms = span.to_ms};
    else if (span_contains(span, writes->time_ms))
        f->reported_writes = *writes;
}

/* Returns whether this writer still has the latest claim. If not, run_periodic_tasks() renews the
 * claim or ends the command. */
static bool confirm_claim(struct continuous_backup *f)
{
    if (writer_claim_confirm(&f->claim, &f->archive)) return true;
    f->claim_due_ms = 0;
    return false;
}

/* Returns whether a span that is durable has new times, which no later writer can discard. */
static bool may_report(struct continuous_backup *f, struct archive_span span)
{
    if (span.to_ms <= f->reported_span.to_ms || span.to_ms == f->offered_ms) return false;
    f->offered_ms = span.to_ms;
    return IS_MUTANT(tool_mutant, archive_reports_unclaimed) || confirm_claim(f);
}

/* Prints the complete spans that have become durable. */
static void print_durable_spans(struct continuous_backup *f, const struct segment_writer *w)
{
    if (!may_report(f, w->durable)) return;
    for (size_t i = 0; i < span_list_count(&w->state.spans); i++) {
        const struct listed_span *span = span_list_at(&w->state.spans, i);
        if (span->excluded.len == 0 && span->times.to_ms < w->durable.from_ms)
            print_span(f, span->times, &(struct completeness){0});
    }
    print_span(f, w->durable, &w->durable_writes);
    note_success(f);
}

/* Returns the name under which the cluster shows this backup. The result may point into `path`. */
static const char *registration_name(const struct continuous_backup *f, char path[PATH_MAX])
{
    const char *name = f->options.dir;

    if (job_mode_is_enabled()) return REGISTRATION_BACKUP_TO;
    if (name[0] != '/' && !object_location_is_s3(name) && realpath(name, path) != NULL) name = path;
    while (strlen(name) > REPORT_NAME_MAX || (name[0] & 0xc0) == 0x80) /* Keeps the UTF-8 valid. */
        name++;
    return name;
}

/* Keeps a job failing that has failed in an earlier process. Returns the time of the last
 * verification if the job has not failed, or else 0. */
static int64_t load_earlier_report(struct continuous_backup *f)
{
    char path[PATH_MAX];

    if (!f->source.has_cluster_feed) return 0;
    const struct earlier_report earlier = backup_source_fetch_report(&f->source,
                                                                     registration_name(f, path));
    const bool has_exited = strcmp(earlier.problem, EXITED_TEXT) == 0;
    remember_failure(f, has_exited ? "the job has restarted, and has not stored a new time yet"
                                   : earlier.problem);
    return earlier.problem[0] == 0 || has_exited ? earlier.verified_ms : 0;
}

/* Returns the fault that the last check has found and its remedy, or NULL. */
static const char *describe_fault(const struct maintenance_findings *found,
                                  char text[WARNING_TEXT_MAX])
{
    if (found->bad_generation == 0) return NULL;
    if (found->part[0] == 0)
        snprintf(text, WARNING_TEXT_MAX,
                 "full backup %u has a corrupt or missing file, so some times cannot be restored; "
                 "`sennit backup --verify` lists the others; a new full backup follows",
                 found->bad_generation);
    else
        snprintf(text, WARNING_TEXT_MAX,
                 "full backup %u differs from the cluster in %s; a new full backup "
                 "follows; restore no time before that one, and report a bug",
                 found->bad_generation, found->part);
    return text;
}

/* Sends BACKUP REPORT, so that the servers keep their logs and show this backup's state. Without a
 * `problem`, the last one is repeated until the next success. */
static void report_to_cluster(struct continuous_backup *f, const char *problem)
{
    char path[PATH_MAX], warning[WARNING_TEXT_MAX], fault[WARNING_TEXT_MAX];
    char exception[EXCEPTION_TEXT_SIZE];

    if (problem != NULL)
        remember_failure(f, problem);
    else if (f->failure[0] == 0 && f->active_ms != 0 && clock_ms() - f->active_ms > BLOCKED_MS)
        remember_failure(f, "the job was blocked, and has not stored a new time since");
    f->active_ms = clock_ms();
    f->report_due_ms = clock_ms() + REPORT_INTERVAL_MS;
    if (!f->source.has_cluster_feed) return;
    const struct job_report report = {
        .name = registration_name(f, path),
        .kind = "backup",
        .time_ms = f->reported_writes.time_ms,
        .exception = describe_exception(&f->reported_writes, exception),
        .problem = f->failure,
        .warning = recent_warning(warning),
        .verify = &f->options.verify,
        /* Only a verification can clear a difference. */
        .difference = f->options.verify.every_ms != 0 ? describe_fault(&f->findings, fault) : NULL,
        .verified_ms = f->findings.verified_ms};
    const bool is_refused = !backup_source_report(&f->source, &report);
    if (is_refused && !f->is_report_refused)
        print_problem(
            "warning: the servers keep no logs for this backup, and status does not show it: %s",
            f->source.link.error);
    f->is_report_refused = is_refused;
}

/* ---- recorders ---- */

static struct cluster_recorder *open_recorder(struct continuous_backup *f, struct segment_name name,
                                              struct generation_state state)
{
    struct cluster_recorder *r = &f->recorders[f->current == &f->recorders[0]];

    name.epoch = f->claim.epoch;
    cluster_recorder_open(r, &f->archive, &f->options, name, state);
    return r;
}

static bool delete_own_segments(struct continuous_backup *f, uint32_t generation)
{
    return archive_delete_segments(&f->archive, generation, f->claim.epoch, f->claim.epoch);
}

/* Ends a generation, and deletes it if it cannot restore anything. Returns false if the store has
 * failed. */
static bool close_recorder(struct continuous_backup *f, struct cluster_recorder **recorder)
{
    struct cluster_recorder *r = *recorder;

    if (r == NULL) return true;
    const uint32_t number = r->writer.name.generation;
    const bool is_useless = span_list_count(&r->writer.state.spans) == 0;
    if (!is_useless) cluster_recorder_finish(r);
    if (r == f->current) print_durable_spans(f, &r->writer);
    f->has_store_failed |= r->writer.has_failed;
    cluster_recorder_close(r);
    *recorder = NULL;
    if (is_useless && !f->has_store_failed && delete_own_segments(f, number))
        f->unused_number = number;
    return !f->has_store_failed;
}

static void stop_format1(struct continuous_backup *f)
{
    if (f->has_format1) format1_backup_close(&f->format1);
    f->has_format1 = false;
}

/* ---- the next generation ---- */

static bool is_full_backup_due(const struct continuous_backup *f)
{
    if (f->current == NULL) return f->source.has_cluster_feed;
    if (f->is_corrupt && clock_ms() >= f->repair_due_ms) return true;
    if (f->current->writer.state.key_age != 0) return true; /* The key file has a newer key. */

    const struct span_list *spans = &f->current->writer.state.spans;
    const struct archive_span extent = span_list_extent(spans, &(struct arg_list){0});
    return extent.to_ms - extent.from_ms >= (int64_t)f->options.full_every_ms ||
           span_list_count(spans) >= GENERATION_SPANS_MAX;
}

/* The files of the current generation may have been deleted, but its number must not be reused. */
static uint32_t highest_generation(const struct continuous_backup *f)
{
    const size_t n = archive_n_generations(&f->archive);

    return (uint32_t)max_u64(n > 0 ? archive_generation_at(&f->archive, n - 1) : 0,
                             f->last_current);
}

static bool begin_next_generation(struct continuous_backup *f)
{
    struct generation_state state = generation_state_new(&f->mem);
    uint32_t number = f->unused_number;

    f->retry_due_ms = clock_ms() + RETRY_DELAY_MS;
    if (!backup_source_refresh(&f->source)) {
        print_problem("%s", f->source.link.error);
        return f->should_retry;
    }
    if (!archive_list(&f->archive)) return f->should_retry;
    if (!writer_claim_is_current(&f->claim, &f->archive)) return false;
    f->has_abandoned_segments = number != 0;
    if (number == 0) number = highest_generation(f) + 1;
    f->unused_number = 0;
    if (!delete_own_segments(f, number)) return f->should_retry;

    printf("full backup %u: started\n", number);
    state.identity = (struct generation_identity){f->source.cluster, entropy_u64() | 1,
                                                  cluster_recorder_selection(&f->options)};
    f->next = open_recorder(f, (struct segment_name){number, 1, 0, 0}, state);
    return f->next->state == RECORDER_RUNNING || (close_recorder(f, &f->next) && f->should_retry);
}

/* Replaces the previous generation once that generation can be restored up to the start of the next
 * one, or is stuck. */
static bool switch_to_next_if_restorable(struct continuous_backup *f)
{
    const struct archive_span span = f->next->writer.durable;
    const bool has_previous = f->current != NULL || (f->has_format1 && f->format1.current != NULL);
    const int64_t previous_ms = f->current != NULL ? last_complete_span(f->current).to_ms
                                                   : f->reported_span.to_ms;

    if (span.to_ms == 0 ||
        (has_previous && previous_ms < span.from_ms && span.to_ms - span.from_ms < RETRY_DELAY_MS))
        return true;
    f->should_retry = true;
    if (!confirm_claim(f)) return true;
    printf("full backup %u: complete\n", f->next->writer.name.generation);
    stop_format1(f);
    if (!close_recorder(f, &f->current)) return false;
    f->current = f->next;
    f->next = NULL;
    if (f->is_corrupt) f->repair_due_ms = clock_ms() + REPAIR_INTERVAL_MS;
    f->is_corrupt = false;
    f->retry_due_ms = f->report_due_ms = 0;
    backup_source_notify(&f->source, COMMAND_WORDS("BACKUP", "DONE"));
    return true;
}

/* Deletes the earlier attempts at the next generation, once no later writer can continue them. */
static void delete_abandoned_segments(struct continuous_backup *f)
{
    if (!f->has_abandoned_segments || f->next->writer.last_stored == 0) return;
    f->has_abandoned_segments = false;
    if (confirm_claim(f) && !archive_delete_segments(&f->archive, f->next->writer.name.generation,
                                                     0, f->claim.epoch - 1))
        print_warning("the files of an interrupted full backup cannot be deleted");
}

static bool poll_next_generation(struct continuous_backup *f, int timeout_ms)
{
    if (f->next == NULL)
        return !is_full_backup_due(f) || clock_ms() < f->retry_due_ms || begin_next_generation(f);
    f->next->feed.retries_refused_streams = f->current != NULL;
    cluster_recorder_poll(f->next, timeout_ms);
    delete_abandoned_segments(f);
    if (f->next->state == RECORDER_RUNNING) return switch_to_next_if_restorable(f);
    f->should_retry = f->next->state == RECORDER_GAP || f->next->writer.has_failed;
    f->retry_due_ms = clock_ms() + RETRY_DELAY_MS;
    return close_recorder(f, &f->next) && f->should_retry;
}

/* ---- the current generation ---- */

static bool poll_current_generation(struct continuous_backup *f, int timeout_ms)
{
    if (f->has_format1) {
        if (!format1_backup_poll(&f->format1, timeout_ms)) return false;
        if (may_report(f, f->format1.span)) {
            print_span(f, f->format1.span, NULL);
            note_success(f);
        }
        f->should_retry |= f->format1.should_retry;
        return true;
    }
    if (f->current == NULL) {
        if (f->next == NULL) sleep_ms(WAIT_MS);
        return true;
    }
    /* Once there is a full backup, an unreadable keyspace must not stop the others. */
    f->current->feed.retries_refused_streams = true;
    cluster_recorder_poll(f->current, timeout_ms);
    print_durable_spans(f, &f->current->writer);
    return f->current->state == RECORDER_RUNNING ||
           (f->current->state == RECORDER_GAP && close_recorder(f, &f->current));
}

static void update_maintenance(struct continuous_backup *f)
{
    struct maintenance_orders orders = {.epoch = f->claim.epoch, .target = f->source.target};
    char fault[WARNING_TEXT_MAX];

    orders.target.server = f->source.link.servers[f->source.link.current];
    if (f->current != NULL) {
        orders.generation = f->last_current = f->current->writer.name.generation;
        orders.n_segments = f->current->writer.last_stored;
        orders.durable = f->current->writer.durable;
        orders.lacks_writes = completeness_has_exception(&f->current->writer.durable_writes);
    } else if (f->has_format1) {
        orders.generation = f->format1.current_number;
    }
    /* A cluster time that jumps ahead must not make all generations look old. */
    if (f->options.keep_ms != 0)
        orders.oldest_ms = min_i64(f->reported_span.to_ms, clock_wall().ms) -
                           (int64_t)f->options.keep_ms;
    const int64_t verified_ms = f->findings.verified_ms;
    f->findings = maintenance_update(f->maintenance, &orders);
    if (f->findings.verified_ms != verified_ms) f->report_due_ms = 0;
    if (f->is_corrupt || orders.generation == 0 || orders.generation != f->findings.bad_generation)
        return;
    print_warning("%s", describe_fault(&f->findings, fault));
    f->is_corrupt = true;
    f->report_due_ms = 0;
}

static bool run_periodic_tasks(struct continuous_backup *f)
{
    const bool is_s3 = object_location_is_s3(f->options.dir);

    update_maintenance(f);
    if (clock_ms() >= f->report_due_ms) {
        if (!f->source.has_cluster_feed && !backup_source_refresh(&f->source))
            print_problem("%s", f->source.link.error);
        report_to_cluster(f, current_problem(f));
    }
    if (clock_ms() < f->claim_due_ms) return true;
    f->claim_due_ms = clock_ms() + (is_s3 ? S3_CLAIM_CHECK_INTERVAL_MS : CLAIM_CHECK_INTERVAL_MS);
    if (!archive_list(&f->archive)) {
        remember_failure(f, object_store_error(f->archive.store));
        return true;
    }
    if (writer_claim_renew(&f->claim, &f->archive, f->source.cluster)) return true;
    f->has_store_failed = f->archive.epoch <= f->claim.epoch;
    return false;
}

/* ---- starting ---- */

/* Continues a generation of format 2 after its last intact cut, if that is possible. */
static struct cluster_recorder *resume_generation(struct continuous_backup *f,
                                                  struct stored_generation *g)
{
    const struct generation_state state = g->state;

    if (g->objects.missing != 0)
        print_warning("full backup %u has a corrupt or missing file, so some times cannot be "
                      "restored; `sennit backup --verify` lists the others",
                      g->objects.number);
    if (g->n_segments == 0 || g->objects.missing != 0) return NULL;
    if (state.identity.selection != cluster_recorder_selection(&f->options)) {
        print_problem("full backup %u was made with other --keyspace or --no-users options, and is "
                      "not continued",
                      g->objects.number);
        return NULL;
    }
    const struct segment_name *last = chain_at(&g->objects, g->n_segments - 1);
    g->state = generation_state_new(&f->mem);
    return open_recorder(
        f, (struct segment_name){last->generation, last->number + 1, 0, last->epoch}, state);
}

/* Loads the newest generation into g[0]. If that is not complete, loads the one before into g[1].
 * Leaves the number 0 in an unused element. */
static bool load_newest_generations(struct continuous_backup *f, struct stored_generation g[2])
{
    size_t n = 0;

    for (size_t i = archive_n_generations(&f->archive); n < 2 && i-- > 0;) {
        stored_generation_free(&g[n]);
        if (!stored_generation_load(&g[n], &f->archive, archive_generation_at(&f->archive, i),
                                    false))
            return false;
        f->source.has_cluster_feed |= g[n].objects.epoch != 0;
        if (span_list_last_complete(&g[n].state.spans).to_ms != 0) break;
        /* Without the right to delete, several failed attempts may follow the complete one. */
        if (n == 0 || g[n].is_corrupt || span_list_count(&g[n].state.spans) > 0) n++;
    }
    return true;
}

static bool check_format_is_supported(const struct continuous_backup *f)
{
    if (f->source.has_cluster_feed ||
        (f->options.key_file == NULL && !object_location_is_s3(f->options.dir)))
        return true;
    return print_failure("a continuous backup %s needs feature level 5; finish the upgrade first",
                         f->options.key_file != NULL ? "with --key-file" : "to S3");
}

static bool resume_generations(struct continuous_backup *f, struct stored_generation g[2])
{
    struct stored_generation *complete = g[1].objects.number != 0 ? &g[1] : &g[0];
    const struct archive_span span = span_list_last_complete(&complete->state.spans);
    const struct completeness writes = generation_state_completeness(&complete->state);
    const bool is_newest_complete = span_list_last_complete(&g[0].state.spans).to_ms != 0;
    const bool resumes_format1 = span.to_ms != 0 && complete->objects.is_format1 &&
                                 f->options.key_file == NULL &&
                                 !object_location_is_s3(f->options.dir);

    f->loaded_ms = span.to_ms;
    f->has_abandoned_segments = false;
    /* No writer adds a segment to such a generation. The others are reported once continued. */
    if ((complete->objects.is_format1 || complete->objects.missing != 0) && may_report(f, span))
        print_span(f, span, &writes);
    if (span.to_ms == 0 || f->reported_span.to_ms != 0)
        report_to_cluster(f, NULL);
    else
        f->report_due_ms = clock_ms() + REPORT_INTERVAL_MS;
    f->has_format1 = resumes_format1 || !f->source.has_cluster_feed;
    if (f->has_format1 && !format1_backup_open(&f->format1, &f->mem, &f->options, &f->source,
                                               resumes_format1 ? complete->objects.number : 0))
        return false;
    f->format1.lock_fd = f->claim.lock_fd;
    if (span.to_ms != 0) f->current = resume_generation(f, complete);
    if (!is_newest_complete && span_list_count(&g[0].state.spans) > 0)
        f->next = resume_generation(f, &g[0]);
    else if (!is_newest_complete && !g[0].is_corrupt && g[0].objects.epoch != 0)
        f->unused_number = g[0].objects.number;
    f->should_retry |= f->current != NULL;
    return true;
}

/* Loads the generations again, because the previous writer may report times until the claim. */
static bool reload_generations(struct continuous_backup *f, struct stored_generation g[2])
{
    for (size_t i = 0; i < 2; i++) {
        stored_generation_free(&g[i]);
        g[i] = (struct stored_generation){.state = generation_state_new(&f->mem)};
    }
    if (!archive_list(&f->archive) || !load_newest_generations(f, g)) return false;
    takeover_skip_other_history(&f->claim, &f->options, f->source.cluster, g);
    return true;
}

/* Claims the archive, and continues its newest generations. */
static bool start_writing(struct continuous_backup *f)
{
    struct stored_generation g[2] = {{.state = generation_state_new(&f->mem)},
                                     {.state = generation_state_new(&f->mem)}};
    const bool ok = load_newest_generations(f, g) && check_format_is_supported(f) &&
                    takeover_check(&f->claim, &f->archive, &f->options, f->source.cluster, g) &&
                    writer_claim_take(&f->claim, &f->archive, &f->options, f->source.cluster,
                                      max_u64(g[0].objects.epoch, g[1].objects.epoch)) &&
                    reload_generations(f, g) && resume_generations(f, g);

    stored_generation_free(&g[0]);
    stored_generation_free(&g[1]);
    return ok;
}

/* Records until a signal or a failure, and then closes all generations. */
static bool record_until_stopped(struct continuous_backup *f)
{
    const bool is_restart = f->claim.epoch != 0;
    bool ok = start_writing(f);

    f->has_store_failed |= !ok && is_restart && !f->claim.is_refused;
    while (ok && !is_stopping) {
        const bool has_previous = f->current != NULL || f->has_format1;
        const int timeout_ms = has_previous && f->next != NULL ? SHARED_WAIT_MS : WAIT_MS;
        ok = poll_current_generation(f, f->next != NULL ? 0 : timeout_ms) &&
             poll_next_generation(f, timeout_ms) && run_periodic_tasks(f);
    }
    (void)maintenance_update(f->maintenance, &(struct maintenance_orders){0});
    stop_format1(f);
    ok = close_recorder(f, &f->next) && ok;
    return close_recorder(f, &f->current) && ok;
}

/* Waits until S3 is available again after a failure. Returns false if the command must end. */
static bool wait_for_store(struct continuous_backup *f)
{
    uint32_t n_pending;

    if (!f->has_store_failed || !f->should_retry || !object_location_is_s3(f->options.dir))
        return false;
    do {
        report_to_cluster(f, object_store_error(f->archive.store));
        sleep_ms(RETRY_DELAY_MS);
        while (object_store_poll(f->archive.store, WAIT_MS, &n_pending) == OBJECT_OK &&
               n_pending > 0 && !is_stopping) {
        }
    } while (!is_stopping && !(archive_list(&f->archive) && backup_source_refresh(&f->source)));
    f->has_store_failed = false;
    f->unused_number = 0;
    return !is_stopping && writer_claim_is_current(&f->claim, &f->archive);
}

static void install_signal_handlers(void)
{
    const struct sigaction stop = {.sa_handler = on_signal};

    sigaction(SIGINT, &stop, NULL);
    sigaction(SIGTERM, &stop, NULL);
    sigaction(SIGALRM, &stop, NULL);
    signal(SIGCHLD, SIG_DFL);
    signal(SIGXFSZ, SIG_IGN); /* A write beyond the file size limit then returns an error. */
}

int archive_run_continuous_backup(const struct archive_options *options)
{
    static struct continuous_backup f;
    const struct object_store_options store = {options->dir, options->key_file,
                                               .is_interrupted = is_interrupted};
    char last[TIMESTAMP_TEXT_MAX], exception[EXCEPTION_TEXT_SIZE];
    bool ok = false;

    f = (struct continuous_backup){*options, memory_new_allocator(0), .claim.lock_fd = -1};
    f.options.target = &f.source.target;
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (!backup_source_open(&f.source, options->target)) return 1;
    if (check_format_is_supported(&f) && archive_open(&f.archive, &f.mem, &store) &&
        writer_claim_prepare(&f.claim, &f.archive, options, f.source.cluster)) {
        install_signal_handlers();
        f.maintenance = maintenance_start(&f.archive, options, load_earlier_report(&f));
        do {
            ok = record_until_stopped(&f);
        } while (!ok && wait_for_store(&f));
        maintenance_stop(f.maintenance);
    }
    /* A replaced writer must not overwrite its successor's report. */
    if (f.claim.epoch != 0 && options->epoch == 0 && f.archive.epoch <= f.claim.epoch)
        report_to_cluster(&f,
                          f.has_store_failed ? object_store_error(f.archive.store) : EXITED_TEXT);
    writer_claim_close(&f.claim);
    archive_close(&f.archive);
    if (f.reported_span.to_ms != 0)
        printf("stopped: restorable up to %s%s\n", timestamp_format(f.reported_span.to_ms, last),
               describe_exception_suffix(&f.reported_writes, exception));
    return !ok;
}
