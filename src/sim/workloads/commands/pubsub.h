/* SPDX-License-Identifier: Apache-2.0 */
/* A pub/sub workload. Some clients subscribe to a channel and unsubscribe again, while
 * other clients publish to it.
 *
 *   H1  A subscriber's connection receives the messages of one publisher's
 *       connection in order, and each at most once.
 *   H2  Without faults, every message published after the reply to SUBSCRIBE
 *       arrives.
 *   H3  In the quiet period, a message from any server reaches all subscribers,
 *       and PUBLISH returns their number. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct pubsub_clients *pubsub_clients_new(struct world *w);
/* Starts the clients, if the plan has them. */
void pubsub_clients_begin(struct world *w);
/* Starts the final check (rule H3 in the file header), which publishes through each
 * server in turn and waits until all subscribers receive the message. */
void pubsub_clients_finish(struct world *w);
/* Returns whether a message published through each server has reached all subscribers
 * (rule H3 in the file header). */
bool pubsub_clients_finished(struct world *w);
