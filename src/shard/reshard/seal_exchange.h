/* SPDX-License-Identifier: Apache-2.0 */
/* The messages of the exchanges in leaderless_seal.h, and the part that each mode has in them.
 *
 *    message  u8 SEAL_MESSAGE_TAG, u8 kind, u8 (1 for a reply), u64 exchange id, u64 round,
 *             u64 number of follow-up writes, version vector
 *
 * A reply repeats the kind, the id and the round. Only MODE multi uses the last two fields. */
#pragma once

#include "crdt/dot.h"
#include "shard/shard_state.h"

/* No message of a mode's own protocol begins with this byte. */
enum { SEAL_MESSAGE_TAG = 0x3f };

enum exchange_kind { EXCHANGE_PROBE = 1, EXCHANGE_SEAL, EXCHANGE_FINISH, EXCHANGE_KIND_END };

struct seal_message {
    enum exchange_kind kind;
    bool is_reply;
    uint64_t id, round;
    /* In a reply: a number that changes whenever the replica makes a follow-up write. */
    uint64_t n_follow_ups;
    /* In a request, the writes that the replica must receive before it replies. In a reply, the
     * writes that the replica has. */
    struct version_vector writes;
};

struct seal_mode {
    bool needs_all_replicas; /* Otherwise a majority suffices. */
    /* Returns the version of the member list in use, as meta_shard_member_list_version() does. */
    uint64_t (*member_list_version)(const struct shard *s);
    bool (*is_connected)(const struct shard *s, struct server_id peer);
    /* Works on a request of the sending replica. Returns true once `reply` is complete. Unless the
     * request is a PROBE, the replica's seal is durable. */
    bool (*prepare_reply)(struct shard *s, const struct seal_message *request,
                          struct seal_message *reply);
    /* Keeps the sending replica up to date before a round, and returns whether it is. */
    bool (*keep_up)(struct shard *s);
    /* Returns whether the sending replica has the final state of the moving keys. The `n` servers
     * in `finished` have replied to FINISH. */
    bool (*has_final_state)(struct shard *s, const struct server_id *finished, uint32_t n);
    /* Continues to delete the keys that an ADOPT has moved away, on all replicas. Returns true when
     * the deletion is complete. Sets `*has_advanced` unless the deletion had to wait. */
    bool (*delete_adopted)(struct shard *s, struct bytes prefix, bool *has_advanced);
};

static inline bool seal_is_exchange_message(struct bytes body)
{
    return body.len > 0 && body.at[0] == SEAL_MESSAGE_TAG;
}
/* Handles a message of an exchange. Returns false if the message is malformed. */
MUST_USE bool seal_exchange_receive(struct shard *s, struct server_id from, struct bytes body);
/* Advances the exchanges. Call this before the mode collects its messages, because an exchange can
 * make the mode send messages, which would overwrite the collected ones. */
void seal_exchange_on_iteration(struct shard *s, struct shard_out *out);
/* Adds the messages of the exchanges to those of the mode in `out`. */
void seal_exchange_add_messages(struct shard *s, struct shard_out *out);
void seal_exchange_free(struct shard *s);

/* ---- adopted.c ---- */
#define ADOPTED_PASS_DONE UINT64_MAX /* The value of shard_reshard.delete_at after the last key. */
/* Appends to `deletions` the effects that delete some keys with the prefix, from `*from` on.
 * Advances `*from`, and returns false if no keys follow. */
bool adopted_collect_deletions(struct shard *s, struct key_position *from, struct bytes prefix,
                               struct buf *deletions);
/* Marks the current entry as cleanup. Call this before adding a deletion to the entry. */
void adopted_mark_entry(struct shard *s, struct bytes prefix);

/* ---- paxos/acceptor_seal.c ---- */
