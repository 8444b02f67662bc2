/* SPDX-License-Identifier: Apache-2.0 */
/* The options HASH, KEYS and EFFECTS of XREAD (docs/reference/feed.md).
 *
 * With HASH, the client's server *holds* the entry that a replica has sent, and replies with hashes
 * (data/feed/hasher.h) instead of the effects. The client may then request parts of the held entry.
 * Reading the entry again would not work, because MODE multi and paxos build it from current data.
 *
 * A connection holds at most one entry, until its next HASH, and for at most a minute. */
#pragma once

#include "data/feed/hasher.h"
#include "feed/state.h"

struct held_request {
    enum hasher_output output; /* 0 for an ordinary read. */
    struct hash_options options;
    struct bytes selection;
};

struct held_entry;

/* Holds the only entry of an outcome, which belongs to the stream `name`. Returns NULL if the
 * outcome is malformed. */
struct held_entry *held_entry_new(struct server *s, struct bytes name, struct hash_options options,
                                  struct bytes outcome, const struct external_section *external);
/* Frees an entry, which may be NULL. */
void held_entry_free(struct server *s, struct held_entry *e);
/* Returns whether the entry has this stream and id. */
bool held_entry_matches(const struct held_entry *e, struct bytes name, struct bytes id);
/* Starts a reply. */
void held_entry_begin_reply(struct held_entry *e, enum hasher_output output,
                            struct bytes selection);
/* Continues the reply. With HASHER_DONE, sets *outcome and *external to the entry with its new
 * content. They are valid until the next call on the entry. */
enum hasher_result held_entry_step(struct held_entry *e, struct bytes *outcome,
                                   struct external_section *external);

/* Keeps an entry for the client's next command. */
void feed_held_keep(struct server *s, const struct client_ctx *c, struct held_entry *e);
/* Returns the client's entry, which the caller then owns, or NULL. */
struct held_entry *feed_held_take(struct server *s, const struct client_ctx *c);
/* Frees the entries that have been kept for too long, or all entries. */
void feed_held_sweep(struct server *s, bool frees_all);
