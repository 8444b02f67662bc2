/* SPDX-License-Identifier: Apache-2.0 */
/* many - clients of a multi-master keyspace: each talks to one server, and some go on at another.
 *
 * They write a few keys much and many seldom, alone and several in an EXEC, with contexts that were
 * read long ago and elsewhere.  The checks of sites.h hear of all that they ask for and are told.
 * A connection that breaks leaves the outcome unknown; nothing is asked twice. */
#pragma once

#include "sim/checkers/sites.h"

struct multi_clients *multi_clients_new(
    struct world *w); /* NULL: the plan has no sites */
void multi_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void multi_clients_begin(struct world *w);
void multi_clients_finish(struct world *w); /* nothing new is asked */
bool multi_clients_finished(struct world *w);
