/* SPDX-License-Identifier: Apache-2.0 */
/* order - orders of servers to the meta shard's leader.  meta_command.def has each order, its fields
 * and its bytes.
 *
 *     const struct meta_command o = {.kind = META_COMMAND_PREFER, .group = group, .server = lead};
 *     meta_command_encode(&body, &o);                   ──►  meta_command_decode(args, n_args, &o)
 *
 * Errors    meta_command_decode() says false to a known order with other arguments, and leaves `out` as
 *           it was
 * Owner     texts point into the input
 */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum meta_command_kind {
    META_COMMAND_NONE = 0, /* a client's command: KEYSPACE, SERVER */
#define META_COMMAND(name_, ...) META_COMMAND_##name_,
#include "wire/meta_command.def"
#undef META_COMMAND
    META_COMMAND_KIND_END,
};

enum { META_COMMAND_ROWS_MAX = 64 };

struct meta_command_row {
    struct group_id group;
    uint32_t epoch;
    uint64_t version;
    struct term last_term;
    struct log_index last;
};

struct meta_command { /* of a kind with these fields; the others are 0 */
    enum meta_command_kind kind;
    struct bytes name, client, peer, zone;
    struct incarnation incarnation;
    struct server_id server;
    struct group_id group;
    uint32_t keyspace;
    uint32_t databases[2];
    uint64_t keys;
    uint32_t n_rows;
    struct meta_command_row rows[META_COMMAND_ROWS_MAX];
};

/* As forward_put_command() would. */
void meta_command_encode(struct buf *out, const struct meta_command *o);
MUST_USE bool meta_command_decode(const struct bytes *args, uint32_t n_args,
                                  struct meta_command *out);
