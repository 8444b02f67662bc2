/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the replica's side of the replication handshake. */
#include "migrate/handshake.h"

#include <stdio.h>

/* Sends a command of two words and a number without waiting for a reply. */
static bool send_command(struct import_source *s, const char *name, const char *word,
                         int64_t number)
{
    char digits[24];
    const char *const args[] = {name, word, digits};

    snprintf(digits, sizeof digits, "%lld", (long long)number);
    return resp_client_send_command(&s->client, 3, args) || source_close_on_error(s);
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
