/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes meta commands. A meta command is an internal request from a server
 * to the leader of the meta shard, the Raft group that stores cluster metadata.
 * meta_command.def lists each command with its fields and encoding.
 *
 *      const struct meta_command o = {.kind = META_COMMAND_PREFER, .group = group,
 *                                     .server = leader};
 *      meta_command_encode(&body, &o);  ──►  meta_command_decode(args, n_args, &o) */
#pragma once

#include "base/buf.h"
#include "base/client_port.h"
#include "base/ids.h"

enum meta_command_kind {
    /* Not one of the internal cluster metadata commands, but a client's command such as
     * KEYSPACE or SERVER. */
    META_COMMAND_NONE = 0,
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

/* A decoded meta command (an internal request to the leader of the cluster metadata).
 * meta_command.def lists the fields that each kind uses; the other fields are 0. */
struct meta_command {
    enum meta_command_kind kind;
    struct bytes name, client, peer, zone, region;
    struct bytes ports[N_CLIENT_PORTS]; /* The addresses of the extra client ports. */
    struct bytes reports;               /* Encoded by controller/reshard/report.c. */
    struct incarnation incarnation;
    struct server_id server;
    struct group_id group;
    uint32_t keyspace;
    uint32_t force;
    uint32_t evict; /* An enum evict_policy, which the receiver must validate. */
    uint32_t databases[2];
    uint64_t keys;
    uint64_t version; /* The version of the shard's record that the sender has seen. */
    int64_t time_ms;  /* Not before the commit time of any write in the reported shards. */
    uint32_t n_rows;
    struct meta_command_row rows[META_COMMAND_ROWS_MAX];
};

/* Appends `o` as a command with arguments, in the format of forward_put_command(). */
void meta_command_encode(struct buf *out, const struct meta_command *o);
/* Decodes a command's arguments into `*out`, whose texts then point into the input. For
 * an unknown command name, out->kind is META_COMMAND_NONE. Returns false and leaves
 * `*out` unchanged if a known command has the wrong arguments. */
MUST_USE bool meta_command_decode(const struct bytes *args, uint32_t n_args,
                                  struct meta_command *out);
