/* SPDX-License-Identifier: Apache-2.0 */
/* Spreads the matching of a published message against patterns over event loop iterations.
 *
 * Neither the number of patterns nor the length of a channel name is limited. So matching has a
 * budget in each iteration. A message that may exceed the budget waits in a queue, and so do all
 * later messages. The first message in the queue is matched against the patterns of one server
 * after another. A queued PUBLISH counts its subscribers meanwhile, and replies afterwards.
 *
 * A PUBLISH in a script or transaction must count its subscribers immediately. Only its delivery
 * waits. */
#pragma once

#include "base/glob/glob.h"
#include "pubsub/channel_table.h"

struct client_ctx;
struct pubsub_peer;
struct server;

struct match_queue {
    struct queued_message *first, *last;
    uint64_t bytes; /* The size of all queued messages. */
    /* The pattern matching steps (base/glob/glob.h) that one event loop iteration may spend. */
    uint64_t budget_steps;
    uint64_t spent_steps;
    struct glob_search search; /* The match in progress. */
};

/* Delivers a message to the subscribers on this server, now or in a later iteration. `from`
 * is the publisher's server. If it is NULL, the message was published here, and is also sent to the
 * other servers that have subscribers. */
void match_queue_publish(struct server *s, enum subscription_kind kind, struct bytes name,
                         struct bytes message, const struct pubsub_peer *from);
/* Returns whether the command is a PUBLISH or SPUBLISH whose message must wait in the queue. */
bool match_queue_is_needed(const struct server *s, const struct command *command,
                           const struct bytes *args, uint32_t n_args);
/* Executes a PUBLISH or SPUBLISH for which match_queue_is_needed() is true. The client's earlier
 * commands must have finished. */
void match_queue_execute_publish(struct server *s, struct client_ctx *c,
                                 const struct command *command, const struct bytes *args);
/* Renews the budget and continues with the queued messages. Returns whether the event loop must
 * run again without sleeping. */
bool match_queue_end_iteration(struct server *s);
/* Frees the queued messages. */
void match_queue_free(struct server *s);
