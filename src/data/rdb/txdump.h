/* SPDX-License-Identifier: Apache-2.0 */
/* The commands with which a cross-shard transaction reads data that it needs in another
 * shard (txn/compute.h). They return payloads in the format of DUMP.
 *
 *     TXDUMP    A whole value, unless the value exceeds the given limits.
 *     TXSIZE    The size class of a set or sorted set.
 *     TXFILTER  The members of a set or sorted set that also occur in a given payload.
 *     TXRESULT  The value that a command such as ZRANGESTORE would store.
 *
 * The "size class" is 0 for at most TXSIZE_SMALL members, and grows by one each time the
 * number of members doubles. Unlike the exact number, the class rarely changes. So a
 * transaction that depends on the class rarely conflicts with writes to the key. */
#pragma once

#include "data/command.h"
#include "data/rdb/dump.h"

struct result_set;

enum {
    TXSIZE_SMALL = 1024,
    TXSIZE_OTHER_TYPE = 64, /* The size class of a key that has any other type. */
    /* Limit on the data that a transaction moves below feature level 4. */
    TXDUMP_LEVEL_3_BYTES = 16 << 20,
};

/* Returns whether TXRESULT can run the command. */
bool txresult_supports(const struct command *c);
/* Returns the argument index of the key to which a command such as SINTERSTORE writes, or
 * 0 if there is none. That is the first key, or the second key if the first is only read,
 * as in SORT. */
uint32_t txresult_destination_arg(const struct command *c, const struct bytes *args,
                                  uint32_t n_args);
/* Appends the footer to a payload, and replies with the payload or with an error. */
void dump_reply_payload(const struct command_call *call, struct buf *payload,
                        enum rdb_kind footer_kind);
/* Calls bulk_store(), and replies with the number of elements or with the error. In a call that
 * TXRESULT has made, only replies with the elements as a payload. */
void store_result_and_reply(const struct result_set *g, struct bytes key, enum item_type type);
