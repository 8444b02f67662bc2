/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the rows of KEYSPACE HEALTH, and the sentence that summarizes a keyspace's health. */
#include "admin/health/facts.h"
#include "admin/health/health.h"
#include "admin/health/hot_shard.h"
#include "admin/health/regions.h"

static void append_failure_sentence(const struct health *h, const char *since, struct buf *out)
{
    const struct health_row *row = &h->row;

    if (h->keyspace == NULL)
        buf_putf(out, since == NULL ? "Cluster metadata cannot be changed"
                                    : "Changes to the cluster metadata have failed");
    else
        buf_putf(out, "%s %s %s", row->readable ? "Writes to" : "Reads and writes to", row->name,
                 since == NULL ? "fail" : "have failed");
    if (since != NULL) buf_putf(out, " since %s", since);
    if (h->keyspace != NULL && row->readable) buf_putf(out, ", but reads work");
}

void health_append_sentence(const struct health *h, struct wall_time now, struct buf *out)
{
    const struct health_row *row = &h->row;
    const char *name = h->keyspace == NULL ? "Cluster metadata" : row->name;
    const char *verb = h->keyspace == NULL ? "changed" : row->is_mirror ? "read" : "written";
    char time[UTC_TEXT_MAX];
    const char *since = row->since.ms == 0 ? NULL : timestamp_format_time(row->since, now, time);

    if (row->level == HEALTH_UNWRITABLE)
        append_failure_sentence(h, since, out);
    else if (!row->writable)
        buf_putf(out, "%s is not available", name);
    else if (row->failures_left == 0)
        buf_putf(out, "%s can be %s, but cannot tolerate a server failure", name, verb);
    else
        buf_putf(out, "%s can be %s, and can tolerate %d server failure%s", name, verb,
                 row->failures_left, row->failures_left == 1 ? "" : "s");
    if (h->reason[0] != 0) buf_putf(out, ": %s", h->reason);
    if (since != NULL && row->writable && row->failures_left == 0 &&
        !health_is_limited_by_config(row))
        buf_putf(out, "; at risk since %s", since);
}

void health_reply_row(struct server *s, const struct gather *g, const struct health *h,
                      enum remedy_reader reader, struct reply *r)
{
    struct buf text = buf_new(s->mem);
    struct hot_shard hot;
    /* The load of an unavailable shard is unknown. */
    const bool is_hot = h->keyspace != NULL && g != NULL && h->row.level != HEALTH_UNWRITABLE &&
                        hot_shard_find(s, g, h->keyspace, &hot);

    health_append_sentence(h, s->wall, &text);
    reply_map(r, is_hot ? 19 : 15);
    reply_map_field_str(r, "name", h->row.name);
    reply_map_field_int(r, "level", h->row.level);
    reply_map_field_int(r, "readable", h->row.readable);
    reply_map_field_int(r, "writable", h->row.writable);
    reply_map_field_int(r, "failures_left", h->row.failures_left);
    reply_map_field_int(r, "failures_most", h->row.failures_max);
    reply_map_field_bytes(r, "summary", buf_bytes(&text));
    reply_map_field_str(r, "why", h->reason);
    text.len = 0;
    remedy_append_advice(s, reader, h->advice, &text);
    reply_map_field_bytes(r, "help", buf_bytes(&text));
    text.len = 0;
    remedy_append_shell_command(s, reader, g, h->keyspace, &h->remedy, &text);
    struct bytes commands = buf_bytes(&text);
    reply_map_field_bytes(r, "command", pop_item(&commands, '\n'));
    reply_map_field_int(r, "since_ms", h->row.since.ms != 0 ? h->row.since.ms : -1);
    regions_write_health_fields(s, g, h->keyspace, r);
    reply_map_field_str(r, "cause", h->row.cause);
    reply_map_field_bytes(r, "more_commands", commands);
    if (is_hot) {
        reply_map_field_int(r, "hot_shard", hot.group.v);
        reply_map_field_uint(r, "hot_shard_percent", hot.percent);
        reply_map_field_uint(r, "hot_shard_commands_per_sec", hot.commands_per_s);
        reply_map_field_str(r, "hot_shard_server", hot.server->name.at);
    }
    buf_free(&text);
}
