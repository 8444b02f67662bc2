/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the id and the feature level of a cluster. See source.h. */
#include "backup/archive/source.h"

#include <stdlib.h>

#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "meta/registration/registration.h"

enum {
    CLUSTER_FEED_LEVEL = 5,
    NOTIFY_TIMEOUT_MS = 2000, /* The feeds are not read while a call waits. */
};

static bool read_cluster_info(struct backup_source *s)
{
    const struct resp_value *info = link_call_checked(&s->link, COMMAND_WORDS("INFO"));
    const struct bytes text = value_text(info);
    const uint64_t cluster = strtoull((const char *)info_get(text, "cluster_id").at, NULL, 16);

    if (cluster != 0 && (s->cluster == 0 || cluster == s->cluster)) {
        s->cluster = cluster;
        /* The field is absent before version 0.4.0. */
        s->has_cluster_feed |= parse_number_or_zero(info_get(text, "cluster_feature_level")) >=
                               CLUSTER_FEED_LEVEL;
        return true;
    }
    if (info == NULL) return false;
    return link_fail(&s->link, cluster == 0
                                   ? "the server reports no cluster id"
                                   : "a server's address now belongs to a different cluster");
}

/* Closes the connection. A server that hangs still accepts connections, so after a failure the next
 * call begins with another server. */
static void end_call(struct backup_source *s, bool has_succeeded)
{
    link_close(&s->link);
    if (!has_succeeded) link_avoid_server(&s->link);
}

bool backup_source_refresh(struct backup_source *s)
{
    s->link.timeout_ms = CALL_TIMEOUT_MS;
    const bool ok = link_reconnect(&s->link) && read_cluster_info(s);

    if (ok) s->target.server = s->link.servers[s->link.current];
    end_call(s, ok);
    return ok;
}

bool backup_source_open(struct backup_source *s, const struct cli_target *target)
{
    *s = (struct backup_source){.target = *target};
    if (link_open(&s->link, target, CALL_TIMEOUT_MS) && backup_source_refresh(s)) return true;
    return print_failure("%s", s->link.error);
}

bool backup_source_notify(struct backup_source *s, int n, const char *const *args)
{
    s->link.timeout_ms = NOTIFY_TIMEOUT_MS;
    const bool ok = link_reconnect(&s->link) && link_call_checked(&s->link, n, args) != NULL;
    const bool is_refused = !ok && s->link.is_open && !is_transient_error(s->link.client.values);

    end_call(s, ok);
    return !is_refused;
}

bool backup_source_report(struct backup_source *s, const struct job_report *report)
{
    struct job_report_command command;

    s->link.timeout_ms = NOTIFY_TIMEOUT_MS;
    if (s->feature_level < META_FEATURE_VERIFICATION) {
        s->feature_level = link_reconnect(&s->link) ? link_fetch_feature_level(&s->link) : 0;
        end_call(s, s->link.is_open);
    }
    job_report_format(report, s->feature_level, &command);
    return backup_source_notify(s, command.n, command.args);
}

struct earlier_report backup_source_fetch_report(struct backup_source *s, const char *name)
{
    struct earlier_report report = {.verified_ms = 0};

    s->link.timeout_ms = NOTIFY_TIMEOUT_MS;
    const struct resp_value *list = link_reconnect(&s->link)
                                        ? link_call_checked(&s->link,
                                                            COMMAND_WORDS("BACKUP", "LIST"))
                                        : NULL;
    for (uint32_t i = 0; list != NULL && list->kind == VALUE_ARRAY && i < list->n; i++) {
        const struct resp_value *row = value_array_at(list, i);
        if (!row_text_equals(row, "name", name)) continue;
        copy_to_str(report.problem, sizeof report.problem, row_get_text(row, "problem"));
        report.verified_ms = (int64_t)row_get_count(row, "verified_ms");
    }
    end_call(s, s->link.is_open);
    return report;
}
