/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the registered backups and standbys. See registration_status.h. */
#include "admin/status/registration_status.h"

#include "controller/retention/registrations.h"
#include "meta/record.h"

static const char *state_name(const struct server *s, const struct registration *r)
{
    if (registration_is_stopped(r, s->wall)) return "stopped";
    if (registration_problem(r)->len > 0) return "failing";
    return r->time_ms == 0 ? "starting" : "running";
}

static int64_t report_age_ms(const struct server *s, const struct registration *r)
{
    return s->wall.ms > r->reported_ms ? s->wall.ms - r->reported_ms : r->reported_ms - s->wall.ms;
}

/* Returns the age of the job's cut at its last report, or -1 without a cut. The cut of a stopped
 * job no longer advances, so its lag grows with the time. */
static int64_t lag_ms(const struct server *s, const struct registration *r)
{
    const int64_t at_ms = registration_is_stopped(r, s->wall) ? s->wall.ms : r->reported_ms;

    if (r->time_ms == 0) return -1;
    return at_ms > r->time_ms ? at_ms - r->time_ms : 0;
}

void registration_list_command(const struct server *s, struct viewer viewer, struct reply *reply)
{
    const struct registration_set *set = registrations_latest(s);

    reply_array(reply, set->n);
    for (const struct registration *r = set->at; r < set->at + set->n; r++) {
        reply_map(reply, 12);
        reply_map_field_str(reply, "name", r->name.at);
        reply_map_field_str(reply, "kind", registration_kind_name(r));
        reply_map_field_str(reply, "state", state_name(s, r));
        reply_map_field_int(reply, "time_ms", r->time_ms);
        reply_map_field_int(reply, "lag_ms", lag_ms(s, r));
        reply_map_field_int(reply, "report_age_ms", report_age_ms(s, r));
        reply_map_field_int(reply, "retain_from_ms", r->retain_from_ms);
        reply_bulk_str(reply, "problem");
        reply_bulk(reply, private_names_copy_for(registration_problem(r), viewer));
        reply_bulk_str(reply, "warning");
        reply_bulk(reply, private_names_copy_for(&r->warning, viewer));
        reply_bulk_str(reply, "except");
        reply_bulk(reply, private_names_copy_for(&r->exception, viewer));
        reply_map_field_int(reply, "verified_ms", r->verified_ms);
        reply_map_field_int(reply, "verification_overdue", registration_is_unverified(r, s->wall));
    }
}

static void write_sample(const struct server *s, struct prometheus *p, const struct registration *r,
                         enum registration_metric metric)
{
    switch (metric) {
    case REGISTRATION_REPORT_AGE:
        prometheus_write_seconds(p, (uint64_t)report_age_ms(s, r) * NS_PER_MS);
        return;
    case REGISTRATION_HAS_PROBLEM: prometheus_write_integer(p, r->problem.len > 0); return;
    case REGISTRATION_HAS_WARNING:
        prometheus_write_integer(p, r->warning.len > 0 || r->exception.len > 0);
        return;
    case REGISTRATION_HAS_DIFFERENCE: prometheus_write_integer(p, r->difference.len > 0); return;
    case REGISTRATION_IS_UNVERIFIED:
        prometheus_write_integer(p, registration_is_unverified(r, s->wall));
        return;
    case REGISTRATION_VERIFIED_TIME:
        if (r->verified_ms != 0) prometheus_write_integer(p, (uint64_t)r->verified_ms / 1000);
        return;
    case REGISTRATION_RESTORABLE_TIME:
        if (r->kind == REGISTRATION_BACKUP && r->time_ms != 0)
            prometheus_write_integer(p, (uint64_t)r->time_ms / 1000);
        return;
    case REGISTRATION_STANDBY_LAG:
        if (r->kind == REGISTRATION_STANDBY && r->time_ms != 0)
            prometheus_write_seconds(p, (uint64_t)lag_ms(s, r) * NS_PER_MS);
        return;
    }
}

void registration_status_write_metric(const struct server *s, struct prometheus *p,
                                      enum registration_metric metric)
{
    const struct registration_set *set = registrations_latest(s);

    for (const struct registration *r = set->at; r < set->at + set->n; r++) {
        const size_t mark = prometheus_push_label(p, "name", meta_text_bytes(&r->name));
        prometheus_push_label(p, "kind", bytes_of_str(registration_kind_name(r)));
        write_sample(s, p, r, metric);
        prometheus_pop_labels(p, mark);
    }
}
