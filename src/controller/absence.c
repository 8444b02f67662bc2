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
    REPORT_INTERVAL_MS = 500,
    /* A new meta leader uses the previous leader's report of unreachable servers only if
     * the report is at most this old. The time is long enough for an election. */
    REPORT_VALID_MS = 5000,
};

/* Returns how long server `id` had already been unreachable when this server became the
 * meta leader, according to the previous leader's report. Returns 0 if there is no recent
 * report. */
static uint64_t inherited_absence_ns(const struct server *s, struct server_id id)
{
    const struct controller *controller = s->controller;
    struct cursor in = cursor_of(buf_bytes(&controller->absence_report));
    const uint64_t age_ns = controller->meta_leader_since.ns - controller->absence_received_at.ns;
    uint32_t server, ms;

    if (controller->absence_received_at.ns > controller->meta_leader_since.ns ||
        age_ns > server_timeout_ns(s, REPORT_VALID_MS, 16))
        return 0;
    while (get_u32(&in, &server) && get_u32(&in, &ms))
        if (server == id.v) return ms * NS_PER_MS + age_ns;
    return 0;
}

uint64_t absence_duration_ns(const struct server *s, struct server_id id)
{
    const struct instant last_contact = peer_last_contact(s, id);
    const uint64_t ns = s->now.ns - s->controller->meta_leader_since.ns +
                        inherited_absence_ns(s, id);

    return last_contact.ns != 0 && s->now.ns - last_contact.ns < ns ? s->now.ns - last_contact.ns
                                                                    : ns;
}

static void encode_absences(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (controller_is_server_alive(s, id)) continue;
        const uint64_t ms = absence_duration_ns(s, id) / NS_PER_MS;
        buf_put_u32(out, id.v);
        buf_put_u32(out, ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX);
    }
}

void absence_send_report(struct server *s)
{
    struct buf rows = buf_new(s->mem);

    if (s->meta.cluster.feature_level < META_FEATURE_ABSENCE) return;
    if (s->now.ns < s->controller->absence_send_at.ns) return;
    s->controller->absence_send_at.ns = s->now.ns + REPORT_INTERVAL_MS * NS_PER_MS;
    encode_absences(s, &rows);
    for (uint32_t i = 0; rows.len > 0 && i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        if (peer_send_conn_id(s, to).v == 0) continue;
        struct buf *body = peer_message_begin(s, to, (struct group_id){META_GROUP},
                                              MESSAGE_ABSENCE);
        if (body == NULL) continue;
        buf_put(body, rows.at, rows.len);
        peer_message_end(s, to);
    }
    buf_free(&rows);
}

bool absence_handle_report(struct server *s, const struct peer_message *message)
{
    struct controller *controller = s->controller;
    const size_t len = message->body.len;

    if (len == 0 || len % ROW_BYTES != 0 || len / ROW_BYTES > META_SERVERS_MAX) return false;
    /* Only the meta leader sends reports of unreachable servers. If this server is now
     * the meta leader, the report is a late one from the previous leader, so ignore the
     * report. */
    if (controller->meta_leader_since.ns != 0) return true;
    controller->absence_report.len = 0;
    buf_put(&controller->absence_report, message->body.at, len);
    controller->absence_received_at = s->now;
    return true;
}
