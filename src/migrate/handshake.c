/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the replica's side of the replication handshake. */
#include "migrate/handshake.h"

#include <stdio.h>

#include "base/text.h"

/* Sends a command of three short words without waiting for a reply. */
static bool send_command(struct import_source *s, const char *name, const char *word,
                         int64_t number)
{
    char digits[I64_TEXT_MAX], text[160];
    const size_t len = format_i64(digits, number);

    snprintf(text, sizeof text, "*3\r\n$%zu\r\n%s\r\n$%zu\r\n%s\r\n$%zu\r\n%.*s\r\n", strlen(name),
             name, strlen(word), word, len, (int)len, digits);
    return resp_client_send(&s->client, bytes_of_str(text)) || source_close_on_error(s);
}

bool handshake_start_psync(struct import_source *s, const char *id, uint64_t offset,
                           bool snapshot_only)
{
    struct source_info info;

    if (SOURCE_CALL(s, "PING") == NULL || !source_read_info(s, &info) ||
        SOURCE_CALL(s, "REPLCONF", "listening-port", "0") == NULL ||
        SOURCE_CALL(s, "REPLCONF", "capa", "eof", "capa", "psync2") == NULL)
        return false;
    /* Valkey 9 sends RDB version 11 to a replica that reports no version, and that format
     * cannot hold the TTLs of hash fields. */
    if (info.has_valkey_format && SOURCE_CALL(s, "REPLCONF", "version", "9.0.0") == NULL)
        return false;
    if (snapshot_only && SOURCE_CALL(s, "REPLCONF", "rdb-only", "1") == NULL) return false;
    return id[0] == 0 ? send_command(s, "PSYNC", "?", -1)
                      : send_command(s, "PSYNC", id, (int64_t)(offset + 1));
}

bool handshake_send_ack(struct import_source *s, uint64_t offset)
{
    return send_command(s, "REPLCONF", "ACK", (int64_t)offset);
}
