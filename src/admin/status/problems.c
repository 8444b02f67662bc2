/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the facts for the diagnosis (health/diagnosis.h), and its result for /metrics. */
#include "admin/admin.h"
#include "admin/eviction.h"
#include "admin/health/threshold.h"
#include "admin/prometheus.h"
#include "admin/status/registration_status.h"
#include "admin/status/status_state.h"
#include "base/hex.h"
#include "meta/record.h"
#include "shard/keyspace_error.h"

/* The alert rules need a scrape at least once a minute. */
enum { COUNTS_VALID_MS = 90000 };

/* ---- facts ---- */

static struct bytes keyspace_of_shard(const void *ctx, int64_t group)
{
    const struct meta_keyspace *k = keyspace_of_group(ctx, (struct group_id){(uint32_t)group});

    return k == NULL ? BYTES_OF("") : meta_text_bytes(&k->name);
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
            struct cursor digits = {json.at + at + 2, json.at + json.len};
            uint32_t code;
            c = hex_read(&digits, 4, &code) && code >= ' ' && code <= '~' ? (uint8_t)code : '?';
            at += 5;
        } else if (c == '\\' && at + 1 < json.len) {
            c = json.at[++at];
        }
        buf_put_u8(out, !is_quoted && (c == ',' || c == '}') ? '\n' : c);
    }
}

void status_add_keyspace_facts(struct server *s, const struct gather *g, const struct health *h,
                               struct diagnosis *d)
{
    const struct meta_keyspace *k = h->keyspace;
    struct buf health = buf_new(s->mem), info = buf_new(s->mem);

    health_reply_row(s, g, h, READER_DASHBOARD, &(struct reply){&health, 2});
    if (k != NULL)
        keyspace_info_reply_from_reports(s, g, k, (struct viewer){SEES_NOTHING},
                                         &(struct reply){&info, 2});
    diagnosis_add_keyspace(d, buf_bytes(&health), buf_bytes(&info));
    buf_free(&health);
    buf_free(&info);
}

void status_diagnose(struct server *s, const struct gather *g, struct diagnosis *d)
{
    struct buf row = buf_new(s->mem), info = buf_new(s->mem);
    struct status_record r;

    d->now = s->wall;
    d->queried = bytes_of_str(s->identity.name);
    d->keyspace_of_shard = keyspace_of_shard;
    d->ctx = &s->meta;
    registration_list_command(s, VIEWER_OPERATOR, &(struct reply){&d->jobs, 2});
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct gather_part *part = gather_find_part(g, s->meta.servers[i]->id);
        if (part == NULL) continue;
        struct cursor in = cursor_of(buf_bytes(&part->records));
        row.len = info.len = 0;
        if (status_record_find(&in, STATUS_RECORD_SERVER, &r))
            put_info_lines(r.as.server.info, &info);
        admin_reply_server_row(s, s->meta.servers[i], false, &(struct reply){&row, 2});
        diagnosis_add_server(d, buf_bytes(&row), part->state == PART_RECEIVED, buf_bytes(&info));
    }
    buf_free(&row);
    buf_free(&info);
    diagnosis_run(d);
    if (d->is_help_from_table) status_set_advice(s, d->verdict.help, &d->verdict);
}

/* ---- /metrics ---- */

/* A scrape cannot wait for the other servers, so it reports the last diagnosis. */
void status_write_problem_metric(struct server *s, struct prometheus *p)
{
    struct status_state *status = s->admin->status;

    if (status == NULL || !health_check_is_watcher(s)) return;
    status->is_requested = true;
    if (status->n_documents == 0 ||
        s->now.ns > status->document_at.ns + COUNTS_VALID_MS * NS_PER_MS)
        return;
    for (enum problem_code code = 0; code < PROBLEM_CODES; code++)
        if (!problem_types[code].is_client_only)
            prometheus_write_labelled(p, "code", problem_types[code].code,
                                      status->problem_counts[code]);
}

void status_write_threshold_metric(struct prometheus *p)
{
#define WRITE_THRESHOLD(name, value) prometheus_write_labelled(p, "name", #name, value);
    THRESHOLDS(WRITE_THRESHOLD)
}
