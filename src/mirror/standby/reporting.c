/* SPDX-License-Identifier: Apache-2.0 */
/* Sends BACKUP REPORT, so that both clusters show the standby's state, and so that the source keeps
 * the logs that the stored positions need. See session.h. */
#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"
#include "libclient/job_mode.h"
#include "libclient/report.h"
#include "meta/registration/registration.h"
#include "mirror/feed/completeness_text.h"
#include "mirror/standby/session.h"
#include "mirror/standby/suspension.h"

enum { LEVEL_CHECK_MS = 10000 };

struct report {
    char name[MIRROR_RECORD_NAME_MAX], warning[WARNING_TEXT_MAX], exception[EXCEPTION_TEXT_SIZE];
    char suspension[256];
    struct verification verification;
    struct job_report fields;
    struct job_report_command command;
};

/* Returns the target's feature level, or 0. Reads the catalog, because the target's user need not
 * be allowed to run INFO. */
static int fetch_target_level(struct cluster_link *link)
{
    const struct resp_value *reply = link_call_checked(link,
                                                       COMMAND_WORDS("KEYSPACE", "FEED", "*"));
    char name[80];
    int64_t level;

    if (reply == NULL || reply->kind != VALUE_ARRAY || reply->n != 1) return 0;
    snprintf(name, sizeof name, "%.*s:full", BYTES_ARGS(reply[1].text));
    reply = link_call_checked(link, COMMAND_WORDS("XREAD", "STREAMS", name, "0"));
    if (reply == NULL || (reply = source_find_first_entry(reply)) == NULL) return 0;
    return parse_i64(row_get_text(value_array_at(reply, 1), "level"), &level)
               ? (int)level
               : META_FEATURE_FULL_FEED;
}

static void update_target_level(struct session *s)
{
    if (s->target_level >= META_FEATURE_LEVEL_MAX || clock_ms() < s->level_due_ms ||
        !s->target.link.is_open)
        return;
    const int level = fetch_target_level(&s->target.link);
    if (level > s->target_level) s->target_level = level;
    s->level_due_ms = clock_ms() + LEVEL_CHECK_MS;
}

/* Returns whether the source may have data that the standby cannot store, and if so says that in
 * `out`. */
static bool describe_old_version(const struct session *s, char out[WARNING_TEXT_MAX])
{
    const bool is_program_old = s->feed.feature_level > META_FEATURE_LEVEL_MAX;

    if (!is_program_old && (s->target_level == 0 || s->feed.feature_level <= s->target_level))
        return false;
    snprintf(out, WARNING_TEXT_MAX,
             "the standby is older than its source (feature level %d, against %d), and stops at "
             "the first data "
             "that needs the newer level; upgrade %s",
             is_program_old ? META_FEATURE_LEVEL_MAX : s->target_level, s->feed.feature_level,
             is_program_old ? "the standby's servers and `sennit mirror`"
                            : "the standby's servers");
    return true;
}

static const char *choose_warning(const struct session *s, struct report *r)
{
    if (describe_old_version(s, r->warning)) return r->warning;
    return r->verification.failure[0] != 0 ? r->verification.failure : recent_warning(r->warning);
}

/* Fills `r` with the command for the source. */
static void build_report(const struct session *s, int64_t time_ms, const char *problem,
                         struct report *r)
{
    const struct standby *p = s->standby;
    struct completeness stored = session_stored_completeness(s);
    const char *lasting = p->suspended != NULL
                              ? suspension_describe(p, r->suspension, sizeof r->suspension)
                              : p->problem;

    suspension_limit_completeness(p, &stored);
    verifier_get_result(p->verifier, &r->verification);
    standby_registration_name(s->standby, s->target.cluster, r->name);
    r->fields = (struct job_report){
        .name = r->name,
        .kind = "standby",
        .time_ms = min_i64(time_ms, stored.time_ms),
        .exception = describe_exception(&stored, r->exception),
        .problem = problem[0] != 0 ? problem : lasting,
        .warning = choose_warning(s, r),
        .verify = p->options->is_switchover ? NULL : &p->options->verify,
        .difference = r->verification.difference,
        .verified_ms = lasting[0] == 0 ? r->verification.verified_ms : 0};
    job_report_format(&r->fields, s->feed.feature_level, &r->command);
}

/* The target's status shows the job of its setting mirror-from. */
static void report_to_target(struct session *s, struct report *r)
{
    struct cluster_link *link = &s->target.link;

    if (!job_mode_is_enabled() || !link->is_open) return;
    r->fields.name = REGISTRATION_MIRROR_FROM;
    job_report_format(&r->fields, s->target_level, &r->command);
    (void)link_call(link, r->command.n, r->command.args);
}

void session_check_versions(struct session *s)
{
    char text[WARNING_TEXT_MAX];

    update_target_level(s);
    if (s->standby->has_warned_old || !describe_old_version(s, text)) return;
    s->standby->has_warned_old = true;
    print_problem("warning: %s", text);
}

void session_report(struct session *s, int64_t time_ms)
{
    struct report r;

    session_check_versions(s);
    build_report(s, time_ms, s->problem, &r);
    feed_reader_notify(&s->feed.reader, r.command.n, r.command.args);
    report_to_target(s, &r);
}

bool session_report_and_wait(struct session *s, int64_t time_ms, const char *problem)
{
    struct report r;

    build_report(s, time_ms, problem, &r);
    return feed_reader_query(&s->feed.reader, r.command.n, r.command.args) != NULL;
}
