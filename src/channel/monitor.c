/* SPDX-License-Identifier: Apache-2.0 */
/* monitor - MONITOR: the commands of this server's other clients, a line each as Redis writes it. */
#include "channel/channel.h"

enum { LINE_BYTES = 256 << 10 }; /* the rest of a command is counted, not shown */

static void put_escaped(struct buf *line, uint8_t byte)
{
    static const char special[] = "\\\"\n\r\t\a\b", letters[] = "\\\"nrtab";
    const char *at = memchr(special, byte, sizeof special - 1);

    if (at != NULL)
        buf_putf(line, "\\%c", letters[at - special]);
    else if (byte < ' ' || byte > '~')
        buf_putf(line, "\\x%02x", byte);
    else
        buf_put_u8(line, byte);
}

static void put_word(struct buf *line, struct bytes word)
{
    size_t i = 0;

    buf_put(line, " \"", 2);
    for (; i < word.len && line->len < LINE_BYTES; i++)
        put_escaped(line, word.at[i]);
    if (i < word.len) buf_putf(line, "... (%zu more bytes)", word.len - i);
    buf_put_u8(line, '"');
}

/* Of HELLO only the version is shown: a password may stand anywhere in one that is mistyped. */
static bool is_secret(const struct command *command, const struct bytes *args, uint32_t i)
{
    if (command->id == COMMAND_HELLO) return i > 1 || (i == 1 && args[1].len > 1);
    return command->id == COMMAND_AUTH && i > 0;
}

void monitor_show(struct server *s, const struct asker *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args)
{
    struct buf line = buf_new(s->mem);
    uint64_t at = 0, conn;
    void *monitor;
    uint32_t i = 0;

    if ((command->flags & CF_ADMIN) != 0) return;
    buf_putf(&line, "+%lld.%03lld000 [%u %s]", (long long)(s->wall.ms / 1000),
             (long long)(s->wall.ms % 1000), (unsigned)c->database, c->address);
    for (; i < n_args && line.len < LINE_BYTES; i++)
        put_word(&line, is_secret(command, args, i) ? BYTES_OF("(redacted)") : args[i]);
    if (i < n_args) buf_putf(&line, " \"... (%u more arguments)\"", n_args - i);
    buf_put(&line, "\r\n", 2);
    while (hmap_next(&s->channel->monitors, &at, &conn, &monitor)) {
        struct answer *a = monitor != c ? channel_push(s, monitor, line.len) : NULL;
        if (a == NULL) continue;
        buf_put(&a->bytes, line.at, line.len);
        answer_pushed(s, a);
    }
    buf_free(&line);
}

void monitor_begin(struct server *s, struct asker *c)
{
    hmap_put(&s->channel->monitors, c->conn.v, c);
    asker_simple(s, c, "OK");
}
