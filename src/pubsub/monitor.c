/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements MONITOR. A monitor receives one line, in the format of Redis, for
 * each command of this server's other clients.
 *
 * A script runs on the server that has its shard, which may be neither the client's
 * server nor the monitor's. The commands of scripts are therefore sent to every server
 * that has a monitor.
 *
 * A restricted monitor receives what client_viewer_of_command() permits. The commands of scripts
 * arrive as finished lines, so only a monitor that may see all values receives them. */
#include "pubsub/pubsub.h"

#include "context/redact.h"
#include "route/request/authorize.h"

enum {
    /* Maximum size of one command in MONITOR output. A longer command is truncated, and
     * the line reports how much is missing. */
    LINE_BYTES = 256 << 10,
    /* Maximum bytes of MONITOR output for script commands per event loop iteration.
     * Further commands are only counted. */
    SCRIPT_LINES_BYTES = 8 << 20,
};

static void put_escaped(struct buf *line, uint8_t byte)
{
    static const char special[] = "\\\"\n\r\t\a\b", escapes[] = "\\\"nrtab";
    const char *at = memchr(special, byte, sizeof special - 1);

    if (at != NULL)
        buf_putf(line, "\\%c", escapes[at - special]);
    else if (byte < ' ' || byte > '~')
        buf_putf(line, "\\x%02x", byte);
    else
        buf_put_u8(line, byte);
}

static void put_quoted_argument(struct buf *line, struct bytes word)
{
    size_t i = 0;

    buf_put(line, " \"", 2);
    for (; i < word.len && line->len < LINE_BYTES; i++)
        put_escaped(line, word.at[i]);
    if (i < word.len) buf_putf(line, "... (%zu more bytes)", word.len - i);
    buf_put_u8(line, '"');
}

static void put_line_prefix(struct buf *line, const struct server *s, uint8_t database,
                            const char *source)
{
    buf_putf(line, "+%lld.%03lld000 [%u %s]", (long long)(s->wall.ms / 1000),
             (long long)(s->wall.ms % 1000), (unsigned)database, source);
}

/* Appends a command's arguments and CRLF to a line of MONITOR output. */
static void put_args(struct buf *line, const struct bytes *args, uint32_t n_args,
                     struct viewer viewer)
{
    uint32_t i = 0;

    for (; i < n_args && line->len < LINE_BYTES; i++)
        put_quoted_argument(line, redact_argument(args, n_args, i, viewer));
    if (i < n_args) buf_putf(line, " \"... (%u more arguments)\"", n_args - i);
    buf_put(line, "\r\n", 2);
}

static void send_lines(struct server *s, struct client_ctx *monitor, struct bytes lines)
{
    /* MONITOR lines are not push messages, so CLIENT REPLY OFF suppresses them. */
    struct pending_reply *a = monitor->reply_off ? NULL : pubsub_begin_push(s, monitor, lines.len);

    if (a == NULL) return;
    buf_put(&a->bytes, lines.at, lines.len);
    push_message_end(s, a);
}

void monitor_deliver(struct server *s, struct private_values lines)
{
    void *monitor;

    for (uint64_t at = 0; (monitor = hmap_next_value(&s->channel->monitors, &at)) != NULL;) {
        const struct viewer viewer = client_viewer(monitor, COMMAND_MONITOR);
        if (viewer.level == SEES_VALUES) send_lines(s, monitor, private_values_for(lines, viewer));
    }
}

void monitor_client_command(struct server *s, const struct client_ctx *c,
                            const struct command *command, const struct bytes *args,
                            uint32_t n_args)
{
    struct buf with_names = buf_new(s->mem), with_values = buf_new(s->mem);
    void *monitor;

    if ((command->flags & CF_ADMIN) != 0) return;
    monitor_flush(s);
    for (uint64_t at = 0; (monitor = hmap_next_value(&s->channel->monitors, &at)) != NULL;) {
        const struct viewer viewer = client_viewer_of_command(monitor, COMMAND_MONITOR, args,
                                                              n_args);
        struct buf *line = viewer.level == SEES_VALUES ? &with_values : &with_names;
        if (monitor == c || viewer.level == SEES_NOTHING) continue;
        if (line->len == 0) {
            put_line_prefix(line, s, c->database, c->address);
            put_args(line, args, n_args, viewer);
        }
        send_lines(s, monitor, buf_bytes(line));
    }
    buf_free(&with_names);
    buf_free(&with_values);
}

/* The MONITOR output is only buffered here and sent later, because the script's own reply
 * is being written at this moment. */
void monitor_script_command(void *ctx, uint8_t database, const struct bytes *args, uint32_t n_args)
{
    struct server *s = ctx;
    struct pubsub *all = s->channel;
    struct buf line = buf_new(s->mem);

    if (all->script_lines.len >= SCRIPT_LINES_BYTES) {
        all->n_script_lines_omitted++;
        return;
    }
    put_line_prefix(&line, s, database, "lua");
    put_args(&line, args, n_args, VIEWER_CLUSTER);
    buf_put(&all->script_lines, line.at, line.len);
    buf_free(&line);
}

void monitor_flush(struct server *s)
{
    struct pubsub *all = s->channel;

    if (all->script_lines.len == 0) return;
    if (all->n_script_lines_omitted > 0) {
        put_line_prefix(&all->script_lines, s, 0, "lua");
        buf_putf(&all->script_lines, " \"... (%llu more commands)\"\r\n",
                 (unsigned long long)all->n_script_lines_omitted);
        all->n_script_lines_omitted = 0;
    }
    monitor_deliver(s, (struct private_values){buf_bytes(&all->script_lines)});
    pubsub_send_to_monitors(s, buf_bytes(&all->script_lines));
    buf_free(&all->script_lines);
}

/* The OK reply waits until the other servers know that this server has a MONITOR client.
 * That client then misses no script that runs on those servers after the OK. */
void monitor_begin(struct server *s, struct client_ctx *c)
{
    hmap_put(&s->channel->new_monitors, c->conn.v, c);
    pubsub_reply_after_peer_acks(s, c);
}

void monitor_activate(struct server *s, struct conn_id conn)
{
    struct client_ctx *c = hmap_remove(&s->channel->new_monitors, conn.v);

    if (c != NULL) hmap_put(&s->channel->monitors, conn.v, c);
}

bool monitor_has_clients(const struct server *s)
{
    return s->channel->monitors.count > 0 || s->channel->new_monitors.count > 0;
}
