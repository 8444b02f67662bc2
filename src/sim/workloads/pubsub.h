/* SPDX-License-Identifier: Apache-2.0 */
/* hearer - clients that listen to a channel, while others send messages there.
 *
 *   H1  messages of one connection arrive on another in its order, each once at most
 *   H2  where nothing fails, each that is sent after SUBSCRIBE was answered arrives
 *   H3  in the calm a message from any server reaches all, and PUBLISH answers how many they are */
#pragma once

#include "sim/world/world.h"

struct pubsub_clients *pubsub_clients_new(struct world *w); /* NULL: the plan has none */
void pubsub_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void pubsub_clients_begin(struct world *w);
void pubsub_clients_finish(struct world *w); /* the last messages, one from each server */
bool pubsub_clients_finished(struct world *w);
