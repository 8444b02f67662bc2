/* SPDX-License-Identifier: Apache-2.0 */
/* scorer - a client at each site that writes collections, all to the same few keys.  They judge nothing:
 * sites.h holds each site against the writes in its log. */
#pragma once

#include "sim/world/world.h"

struct crdt_clients *crdt_clients_new(struct world *w); /* NULL: the plan has none */
void crdt_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void crdt_clients_begin(struct world *w); /* they stop with the storm */
