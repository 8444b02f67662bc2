/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes everything that clients send to a cluster: the arguments of connection, keyspace
 * and admin commands, transactions, feed cursors, session tokens and MIRROR APPLY. The
 * replies must be valid RESP, and the checks of memory_cluster.h must hold.
 *
 * The input is the data of a client. Two kinds of line have a special meaning:
 *
 *    @N        Lets time pass, and continues on connection N, from 0 to 3.
 *    @tBYTES   Sends SESSION RESUME with a token that has these positions. */
#include "base/hash.h"
#include "base/hex.h"
#include "base/text.h"
#include "fuzz_cluster.h"

enum { N_CONNECTIONS = CLUSTER_SERVERS + 1, PAUSES_MAX = 20, PAUSE_MS = 100 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Removes the first line from `in`. The result includes the '\n', if there is one. */
static struct bytes next_line(struct cursor *in)
{
    const uint8_t *start = in->at, *end = memchr(start, '\n', cursor_remaining(in));

    in->at = end != NULL ? end + 1 : in->end;
    return (struct bytes){start, (size_t)(in->at - start)};
}

/* Checks that `replies` is a sequence of RESP2 or RESP3 values. The last value may be
 * incomplete. */
static void check_replies(struct bytes replies)
{
    for (struct cursor in = cursor_of(replies); cursor_remaining(&in) > 0;) {
        const struct bytes line = next_line(&in);
        struct bytes bulk;
        int64_t n;

        if (line.at[line.len - 1] != '\n') return;
        check(line.len >= 3 && memchr(line.at, '\r', line.len) == line.at + line.len - 2);
        check(line.at[0] != 0 && strchr("+-,#_(:*%~>|$=", line.at[0]) != NULL);
        if (strchr("+-,#_(", line.at[0]) != NULL) continue;
        check(parse_i64((struct bytes){line.at + 1, line.len - 3}, &n));
        check(line.at[0] == ':' || n >= -1);
        if (strchr("$=", line.at[0]) == NULL || n == -1) continue;
        if (!get_bytes(&in, (size_t)n + 2, &bulk)) return;
        check(memcmp(bulk.at + n, "\r\n", 2) == 0);
    }
}

static void send_token(struct memory_socket *client, struct bytes positions)
{
    struct buf token = buf_new(client->unread.mem), command = buf_new(token.mem);

    buf_put_u8(&token, 1);
    buf_put_u64(&token, memory_cluster_id().v);
    buf_put(&token, positions.at, positions.len);
    buf_put_u64(&token, hash64(buf_bytes(&token)));
    buf_putf(&command, "SESSION RESUME ");
    hex_encode(&command, buf_bytes(&token));
    buf_put_u8(&command, '\n');
    memory_socket_send(client, buf_bytes(&command));
    buf_free(&token);
    buf_free(&command);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct memory_socket *clients[N_CONNECTIONS];
    uint32_t current = 0, pauses = 0;

    fuzz_cluster_begin();
    for (uint32_t i = 0; i < N_CONNECTIONS; i++)
        clients[i] = memory_cluster_connect(i % CLUSTER_SERVERS, false);
    for (struct cursor in = cursor_of((struct bytes){data, size}); cursor_remaining(&in) > 0;) {
        const struct bytes line = next_line(&in);
        if (line.len < 3 || line.at[0] != '@') {
            memory_socket_send(clients[current], line);
        } else if (line.at[1] == 't') {
            send_token(clients[current], (struct bytes){line.at + 2, line.len - 3});
        } else if (pauses++ < PAUSES_MAX) {
            memory_cluster_run(PAUSE_MS);
            current = line.at[1] % N_CONNECTIONS;
        }
    }
    memory_cluster_run(PAUSE_MS);
    for (uint32_t i = 0; i < N_CONNECTIONS; i++)
        check_replies(buf_bytes(&clients[i]->unread));
    memory_cluster_end();
    return 0;
}
