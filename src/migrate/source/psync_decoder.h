/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes what a Redis master sends after PSYNC. This file does no I/O.
 *
 * A replication id names one history of writes, and an offset counts the bytes of the
 * commands in that history. The master replies to PSYNC in one of three ways:
 *
 *      +FULLRESYNC id offset       a snapshot (an RDB file) follows, then the commands
 *      +CONTINUE [id]              the commands follow; the history may have a new id
 *      -ERROR text                 nothing follows
 *
 * A snapshot starts with "$LENGTH", or with "$EOF:" and a marker of 40 bytes that is
 * repeated after the file. Before the reply and before the snapshot, the master sends
 * empty lines as heartbeats. The result does not depend on how the input is split. */
#pragma once

#include "resp/parse.h"

enum { PSYNC_ID_BYTES = 40, PSYNC_MARKER_BYTES = 40, PSYNC_LINE_MAX = 1024 };

enum psync_event {
    PSYNC_NEED_INPUT = 1,
    PSYNC_FULL_RESYNC,   /* A snapshot follows. The decoder has its `id` and `offset`. */
    PSYNC_CONTINUE,      /* Commands follow. `id` is empty if the master sent none. */
    PSYNC_REFUSED,       /* `data` is the master's error text. */
    PSYNC_SNAPSHOT_DATA, /* `data` is the next part of the RDB file. */
    PSYNC_SNAPSHOT_END,
    PSYNC_COMMAND_DATA,   /* `data` is the next input for psync_parse_command(). */
    PSYNC_PROTOCOL_ERROR, /* `data` describes how the input violates the protocol. */
};

enum psync_state {
    PSYNC_AT_REPLY,
    PSYNC_AT_SNAPSHOT_HEADER,
    PSYNC_IN_SIZED_SNAPSHOT,
    PSYNC_IN_MARKED_SNAPSHOT,
    PSYNC_IN_COMMANDS,
};

/* A zeroed decoder expects the reply to PSYNC. */
struct psync_decoder {
    enum psync_state state;
    char id[PSYNC_ID_BYTES + 1];
    uint64_t offset;
    uint64_t snapshot_remaining_bytes; /* For a snapshot with a length. */
    uint8_t eof_marker[PSYNC_MARKER_BYTES];
};

/* Decodes the next event and advances *in past the consumed bytes. After PSYNC_NEED_INPUT,
 * fewer than PSYNC_LINE_MAX bytes remain, and the next input must start with them.
 * Decoding cannot continue after PSYNC_REFUSED or PSYNC_PROTOCOL_ERROR. */
MUST_USE enum psync_event psync_decode(struct psync_decoder *d, struct cursor *in,
                                       struct bytes *data);

/* Works like resp_parse(), but accepts only non-empty arrays, because a master sends nothing else.
 * Never returns RESP_EMPTY. */
MUST_USE enum resp_result psync_parse_command(struct resp_parser *p, struct bytes in,
                                              struct resp_parsed *out);
