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

enum { STREAM_ID_BYTES = 40, STREAM_MARKER_BYTES = 40, STREAM_LINE_MAX = 1024 };

enum stream_event {
    STREAM_MORE = 1,      /* The decoder needs more input. */
    STREAM_FULL,          /* A snapshot follows. The decoder has its `id` and `offset`. */
    STREAM_CONTINUE,      /* Commands follow. `id` is empty if the master sent none. */
    STREAM_REFUSED,       /* `data` is the master's error text. */
    STREAM_SNAPSHOT_DATA, /* `data` is the next part of the RDB file. */
    STREAM_SNAPSHOT_END,
    STREAM_COMMAND_DATA, /* `data` is the next input for stream_parse_command(). */
    STREAM_BROKEN,       /* `data` describes how the input violates the protocol. */
};

enum stream_state {
    STREAM_AT_REPLY,
    STREAM_AT_SNAPSHOT_HEADER,
    STREAM_IN_SIZED_SNAPSHOT,
    STREAM_IN_MARKED_SNAPSHOT,
    STREAM_IN_COMMANDS,
};

/* A zeroed decoder expects the reply to PSYNC. */
struct stream_decoder {
    enum stream_state state;
    char id[STREAM_ID_BYTES + 1];
    uint64_t offset;
    uint64_t snapshot_left; /* The missing bytes of a snapshot with a length. */
    uint8_t marker[STREAM_MARKER_BYTES];
};

/* Decodes the next event and advances *in past the consumed bytes. After STREAM_MORE,
 * fewer than STREAM_LINE_MAX bytes remain, and the next input must start with them.
 * Decoding cannot continue after STREAM_REFUSED or STREAM_BROKEN. */
MUST_USE enum stream_event stream_decode(struct stream_decoder *d, struct cursor *in,
                                         struct bytes *data);

/* Works like resp_parse(), but accepts only non-empty arrays, because a master sends
 * nothing else. Never returns RESP_EMPTY. */
MUST_USE enum resp_result stream_parse_command(struct resp_parser *p, struct bytes in,
                                               struct resp_parsed *out);
