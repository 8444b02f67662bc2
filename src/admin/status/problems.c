/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the facts for a diagnosis (health/diagnosis.h), and writes the result to /api/status and
 * /metrics. */
#include <string.h>

#include "admin/admin.h"
#include "admin/health/headline.h"
#include "admin/health/setting_difference.h"
#include "admin/info.h"
#include "admin/prometheus.h"
#include "admin/status/mirror_status.h"
#include "admin/status/registration_status.h"
#include "admin/status/status_state.h"
#include "base/json.h"
#include "meta/record.h"

enum { PROBLEMS_LISTED_MAX = 200 };

/* ---- facts ---- */

static struct bytes keyspace_of_shard(const void *ctx, int64_t group)
{
    const struct meta *m = ctx;
    const struct meta_shard *shard = meta_shard(m, (struct group_id){(uint32_t)group});
    const struct meta_keyspace *k = shard == NULL ? NULL : meta_keyspace(m, shard->keyspace);

    return k == NULL ? BYTES_OF("") : meta_text_bytes(&k->name);
}

static struct diagnosis start_diagnosis(const struct server *s)
{
    struct diagnosis d = diagnosis_new(s->mem, s->wall);

    d.keyspace_of_shard = keyspace_of_shard;
    d.ctx = &s->meta;
    registration_status_add_jobs(s, &d);
    return d;
}

static int hex_value(uint8_t digit)
{
    return digit <= '9' ? digit - '0' : digit - 'a' + 10;
}

/* Converts the JSON object of info_write_json() to lines of the form "field:value". */
static void put_info_lines(struct bytes json, struct buf *out)
{
    bool is_quoted = false;

    for (size_t at = 1; at < json.len; at++) {
        uint8_t c = json.at[at];
        if (c == '"') {
            is_quoted = !is_quoted;
            continue;
        }
        if (c == '\\' && at + 5 < json.len && json.at[at + 1] == 'u') {
            const bool is_ascii = memcmp(json.at + at + 2, "00", 2) == 0;
            const int code = hex_value(json.at[at + 4]) * 16 + hex_value(json.at[at + 5]);
            c = is_ascii && code >= ' ' && code <= '~' ? (uint8_t)code : '?';
            at += 5;
        } else if (c == '\\' && at + 1 < json.len) {
            c = json.at[++at];
        }
        buf_put_u8(out, !is_quoted && (c == ',' || c == '}') ? '\n' : c);
    }
}

struct diagnosis status_diagnose(const struct server *s, const struct gather *g)
{
    struct diagnosis d = start_diagnosis(s);
    struct buf lines = buf_new(s->mem);
    struct status_record r;

    for (uint32_t i = 0; i < s->meta.n_servers && g->n_parts > 0; i++) {
        const struct gather_part *part = gather_find_part(g, s->meta.servers[i]->id);
        if (part == NULL) continue;
        struct cursor in = cursor_of(buf_bytes(&part->records));
        lines.len = 0;
        if (status_record_find(&in, STATUS_RECORD_SERVER, &r))
            put_info_lines(r.as.server.info, &lines);
        diagnosis_add_server(&d, meta_text_bytes(&s->meta.servers[i]->name),
                             part->state == PART_RECEIVED, buf_bytes(&lines));
    }
    buf_free(&lines);
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (!k->policy.mirror) continue;
        const struct mirror_summary sum = mirror_summary_from_reports(s, g, k->id);
        diagnosis_add_job(&d, &(struct diagnosis_job){.kind = BYTES_OF("mirror"),
                                                      .name = meta_text_bytes(&k->name),
                                                      .is_stopped = mirror_summary_is_stopped(&sum),
                                                      .report_age_ms = sum.worst.contact_ms});
    }
    diagnosis_run(&d);
    return d;
}

/* ---- /api/status ---- */

void status_append_headline(struct server *s, const struct health_check *c,
                            const struct diagnosis *d, const char *summary, struct buf *out)
{
    const size_t servers_bytes = c->gather->n_parts * sizeof(struct headline_server);
    struct headline_server *servers = mem_alloc(s->mem, servers_bytes);
    struct headline_facts facts = {.queried = bytes_of_str(s->identity.name),
                                   .servers = servers,
                                   .rows = (const void *)c->rows.at,
                                   .n_rows = (uint32_t)(c->rows.len / sizeof(struct health_row)),
                                   .diagnosis = d};

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *server = s->meta.servers[i];
        const struct gather_part *part = gather_find_part(c->gather, server->id);
        if (part == NULL) continue;
        servers[facts.n_servers++] = (struct headline_server){
            .name = meta_text_bytes(&server->name),
            .region = meta_text_bytes(&server->region),
            .is_reachable = part->state == PART_RECEIVED};
    }
    headline_append(&facts, summary, out);
    mem_free(s->mem, servers, servers_bytes);
}

void status_write_problems_json(const struct diagnosis *d, struct buf *out)
{
    json_open(out, "problems", '[');
    for (uint32_t i = 0; i < d->n_problems && i < PROBLEMS_LISTED_MAX; i++)
        problem_put_json(&d->problems[i], out);
    json_close(out, ']');
    setting_differences_put_json(d->servers, d->n_servers, out);
}

/* ---- /metrics ---- */

void status_write_problem_metric(struct server *s, struct prometheus *p)
{
    struct diagnosis d = start_diagnosis(s);
    struct buf own = buf_new(s->mem);
    uint32_t counts[PROBLEM_CODES] = {0};

#define FIELD_NAME(field) #field,
    static const char *const fields[] = {DIAGNOSIS_FIELDS(FIELD_NAME)};
    info_write_fields(s, fields, sizeof fields / sizeof *fields, &own);
    diagnosis_add_server(&d, bytes_of_str(s->identity.name), true, buf_bytes(&own));
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (!admin_is_server_up(s, s->meta.servers[i]->id))
            diagnosis_add_server(&d, meta_text_bytes(&s->meta.servers[i]->name), false,
                                 BYTES_OF(""));
    diagnosis_run(&d);
    for (uint32_t i = 0; i < d.n_problems; i++)
        counts[d.problems[i].code]++;
    for (enum problem_code code = 0; code < PROBLEM_CODES; code++) {
        if (!problem_types[code].is_local) continue;
        const size_t mark = prometheus_push_label(p, "code",
                                                  bytes_of_str(problem_types[code].code));
        prometheus_write_integer(p, counts[code]);
        prometheus_pop_labels(p, mark);
    }
    buf_free(&own);
    diagnosis_free(&d);
}
