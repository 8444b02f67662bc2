/* SPDX-License-Identifier: Apache-2.0 */
/* order - orders of servers to the meta shard's leader.  meta_command.def has each order, its fields
 * and its bytes.
 *
 *     const struct order o = {.kind = ORDER_PREFER, .group = group, .server = lead};
 *     order_encode(&body, &o);                   ──►  order_decode(args, n_args, &o)
 *
 * Errors    order_decode() says false to a known order with other arguments, and leaves `out` as
 *           it was
 * Owner     texts point into the input
 */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum order_kind {
    ORDER_NONE = 0, /* a client's command: KEYSPACE, SERVER */
#define ORDER(name_, ...) ORDER_##name_,
#include "wire/meta_command.def"
#undef ORDER
    ORDER_KIND_END,
};

enum { ORDER_ROWS_MAX = 64 };

struct order_row {
    struct group_id group;
    uint32_t epoch;
    uint64_t version;
    struct term last_term;
    struct log_index last;
};

struct order { /* of a kind with these fields; the others are 0 */
    enum order_kind kind;
    struct bytes name, client, peer, zone;
    struct incarnation life;
    struct server_id server;
    struct group_id group;
    uint32_t keyspace;
    uint32_t databases[2];
    uint64_t keys;
    uint32_t n_rows;
    struct order_row rows[ORDER_ROWS_MAX];
};

/* As forward_put_command() would. */
void order_encode(struct buf *out, const struct order *o);
MUST_USE bool order_decode(const struct bytes *args, uint32_t n_args, struct order *out);
