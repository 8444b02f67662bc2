/* SPDX-License-Identifier: Apache-2.0 */
/* hearer - clients that listen to a channel, while others send messages there.
 *
 *   H1  messages of one connection arrive on another in its order, each once at most
 *   H2  where nothing fails, each that is sent after SUBSCRIBE was answered arrives
 *   H3  in the calm a message from any server reaches all, and PUBLISH answers how many they are */
#pragma once

#include "sim/world/world.h"

struct hearers *hearers_new(struct world *w); /* NULL: the plan has none */
void hearers_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void hearers_begin(struct world *w);
void hearers_finish(struct world *w); /* the last messages, one from each server */
bool hearers_finished(struct world *w);
