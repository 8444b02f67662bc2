/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks how long each server has been unreachable. That time decides when the server is
 * replaced (setting replace-after).
 *
 * A new meta leader cannot rely on its own observations, because the previous leader may
 * have reached a server that the new leader could not. If each leader counted from its
 * own election, frequent leader changes would postpone a replacement forever. So the meta
 * leader reports the times to all servers, and a new leader continues from a recent
 * report. Without a recent report, a new leader counts from its election.
 *
 *    ABSENCE body: for each unreachable server, u32 id and u32 milliseconds */
#include "controller/controller.h"

enum {
    ROW_BYTES = 8,
    REPORT_EVERY_MS = 500,
    /* A new meta leader uses the previous leader's report of unreachable servers only if
     * the report is at most this old. The time is long enough for an election. */
    REPORT_VALID_MS = 5000,
};

/* Returns how long server `id` had already been unreachable when this server became the
 * meta leader, according to the previous leader's report. Returns 0 if there is no recent
 * report. */
static uint64_t inherited_ns(const struct server *s, struct server_id id)
{
    const struct controller *st = s->controller;
    struct cursor in = cursor_of(buf_bytes(&st->absences));
    const uint64_t age_ns = st->plans_since.ns - st->absences_at.ns;
    uint32_t server, ms;

    if (st->absences_at.ns > st->plans_since.ns ||
        age_ns > server_timeout_ns(s, REPORT_VALID_MS, 16))
        return 0;
    while (get_u32(&in, &server) && get_u32(&in, &ms))
        if (server == id.v) return ms * NS_PER_MS + age_ns;
    return 0;
}

uint64_t absence_ns(const struct server *s, struct server_id id)
{
    const struct instant heard = peer_heard(s, id);
    const uint64_t ns = s->now.ns - s->controller->plans_since.ns + inherited_ns(s, id);

    return heard.ns != 0 && s->now.ns - heard.ns < ns ? s->now.ns - heard.ns : ns;
}

static void encode_absences(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (reconcile_alive(s, id)) continue;
        const uint64_t ms = absence_ns(s, id) / NS_PER_MS;
        buf_put_u32(out, id.v);
        buf_put_u32(out, ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX);
    }
}

void absence_report(struct server *s)
{
    struct buf rows = buf_new(s->mem);

    if (s->meta.cluster.feature_level < META_FEATURE_ABSENCE) return;
    if (s->now.ns < s->controller->absences_due.ns) return;
    s->controller->absences_due.ns = s->now.ns + REPORT_EVERY_MS * NS_PER_MS;
    encode_absences(s, &rows);
    for (uint32_t i = 0; rows.len > 0 && i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        size_t start;
        if (peer_way(s, to).v == 0) continue;
        struct buf *body = peer_say(s, to, (struct group_id){META_GROUP}, MESSAGE_ABSENCE, &start);
        if (body == NULL) continue;
        buf_put(body, rows.at, rows.len);
        peer_said(s, to, start);
    }
    buf_free(&rows);
}

bool absence_message(struct server *s, const struct heard *heard)
{
    struct controller *st = s->controller;
    const size_t len = heard->body.len;

    if (len == 0 || len % ROW_BYTES != 0 || len / ROW_BYTES > META_SERVERS_MAX) return false;
    /* Only the meta leader sends reports of unreachable servers. If this server is now
     * the meta leader, the report is a late one from the previous leader, so ignore the
     * report. */
    if (st->plans_since.ns != 0) return true;
    st->absences.len = 0;
    buf_put(&st->absences, heard->body.at, len);
    st->absences_at = s->now;
    return true;
}
