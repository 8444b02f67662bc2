/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the registered backups and standbys. See registration_status.h. */
#include "admin/status/registration_status.h"

#include "controller/retention/registrations.h"

static const char *state_name(const struct server *s, const struct registration *r)
{
    if (registration_is_stopped(r, s->wall)) return "stopped";
    if (registration_problem(r)->len > 0) return "failing";
    return r->time_ms == 0 ? "starting" : "running";
}

int64_t registration_report_age_ms(const struct server *s, const struct registration *r)
{
    return s->wall.ms > r->reported_ms ? s->wall.ms - r->reported_ms : r->reported_ms - s->wall.ms;
}

int64_t registration_lag_ms(const struct server *s, const struct registration *r)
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
        reply_map_field_int(reply, "lag_ms", registration_lag_ms(s, r));
        reply_map_field_int(reply, "report_age_ms", registration_report_age_ms(s, r));
        reply_map_field_int(reply, "retain_from_ms", r->retain_from_ms);
        reply_map_field_bytes(reply, "problem",
                              private_names_copy_for(registration_problem(r), viewer));
        reply_map_field_bytes(reply, "warning", private_names_copy_for(&r->warning, viewer));
        reply_map_field_bytes(reply, "except", private_names_copy_for(&r->exception, viewer));
        reply_map_field_int(reply, "verified_ms", r->verified_ms);
        reply_map_field_int(reply, "verification_overdue", registration_is_unverified(r, s->wall));
    }
}
