/* SPDX-License-Identifier: Apache-2.0 */
/* stream - what the commands on streams share.  Private to src/data.
 *
 *     struct stream s;
 *     if (!stream_open(&s, call, key)) return;                 it has answered
 *     if (stream_group_find(&s, name)) stream_pending_put(&s, id, &pending);
 *     stream_close(&s);
 *
 * stream.c has the entries, stream_group.c XGROUP, stream_read.c XREAD and XREADGROUP, stream_pending.c what
 * becomes of delivered entries, stream_info.c XINFO, stream_text.c arguments and replies.
 *
 * Errors   a function that reads arguments has answered when it gives false
 * Owner    as in elements.h: a change ends all walks, and all that was found
 */
#pragma once

#include "data/collection/blocking.h"
#include "data/collection/elements.h"
#include "data/stream/stream_tree.h"

/* One command delivers or claims no more entries of a stream: each is a change, and the loop waits for them. */
enum { STREAM_DELIVERIES_MAX = 10000 };

#define STREAM_ENTRIES ((struct stream_key){.part = PART_ENTRIES})

struct stream {
    struct elements e;
    const struct command_call *call;
    const struct tree *tree;
    struct stream_head head;
    struct bytes group_name; /* of the last stream_group_find() */
    struct stream_group group;
    struct buf value;        /* room to encode one */
    uint64_t given;          /* parts of the reply */
    enum error_code refusal; /* why the reply could not get longer */
};

/* A key that is not there reads as an empty stream. */
bool stream_open(struct stream *s, const struct command_call *call, struct bytes key);
void stream_close(struct stream *s);
bool stream_exists(const struct stream *s);
void stream_put(struct stream *s, const struct stream_key *key, struct bytes value);
bool stream_remove(struct stream *s,
                   const struct stream_key *key); /* false: it is not there */
void stream_head_put(struct stream *s);
/* XDEL and XACK: the ids from this argument on. */
void stream_remove_all(struct stream *s, struct stream_key scope, uint32_t at);
/* Whether a stream has already what an effect would put. */
bool stream_has(struct elements *e, struct bytes field, struct bytes value);
void stream_copy(const struct command_call *call, struct bytes from, struct bytes to);

/* ---- for blocking_read() and blocking_supply() ---- */
bool stream_blocks(const struct command_call *call, struct blocking *b);
uint64_t stream_supply(const struct command_call *call, const struct demand *d,
                       bool waited);

/* ---- arguments ---- */
bool stream_refuse(const struct command_call *call, enum error_code o); /* always false */
bool stream_refuse_subcommand(const struct command_call *call, const char *container);
MUST_USE bool stream_id_parse(struct bytes text, struct stream_id *id);
bool stream_arg_id(const struct command_call *call, uint32_t at, struct stream_id *id);
/* An end of a range, which includes it: also "-", "+" and "(id". */
bool stream_arg_bound(const struct command_call *call, uint32_t at, bool is_end,
                      struct stream_id *id);
bool stream_arg_name(const struct command_call *call, uint32_t at);
/* Whether an argument is this word, and another one follows. */
bool stream_is_option(const struct command_call *call, uint32_t at, const char *word);
bool stream_id_next(struct stream_id *id); /* false: it is the greatest */
/* Decrements the ID.  Returns false and leaves it unchanged if it is 0-0. */
bool stream_id_previous(struct stream_id *id);

/* ---- replies ---- */
struct stream_range {
    struct stream_id from, to; /* both included */
    uint64_t most;
    bool backwards;
};

void stream_reply_id(struct reply *r, struct stream_id id);
/* False, now and from now on: there is no room, and `refusal` says why. */
bool stream_reply_room(struct stream *s, uint64_t bytes);
bool stream_reply_entry(struct stream *s, struct stream_id id,
                        const struct element *entry);
uint64_t stream_reply_range(struct stream *s,
                            const struct stream_range *range); /* how many */
/* Moves what was replied from `from` on to the earlier place `to`: a length is often known last. */
void stream_reply_move(struct reply *r, size_t from, size_t to);
void stream_reply_array_at(struct reply *r, size_t at, uint64_t n);
/* The refusal, if there is one, replaces all that was replied from `start` on. */
void stream_reply_end(const struct stream *s, size_t start);

/* ---- of the group at hand ---- */
bool stream_group_find(struct stream *s, struct bytes name);
/* The same, or it answers with one of the errors NOGROUP. */
bool stream_group_need(struct stream *s, struct bytes name, enum error_code o);
void stream_group_put(struct stream *s);
struct stream_key stream_pending_key(const struct stream *s, struct stream_id id);
struct stream_key stream_owned_key(const struct stream *s, struct bytes consumer,
                                   struct stream_id id);
/* One that is not there is all zeros. */
bool stream_pending_find(const struct stream *s, struct stream_id id,
                         struct stream_pending *out);
void stream_pending_put(struct stream *s, struct stream_id id,
                        const struct stream_pending *pending);
/* A consumer, perhaps a new one, has asked for entries; `active`: it got some. */
void stream_consumer_seen(struct stream *s, struct bytes name, bool active);
/* Never negative, though the leader before may have had a clock that was ahead. */
int64_t stream_idle_ms(const struct stream *s, int64_t since_ms);
