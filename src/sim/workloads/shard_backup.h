/* SPDX-License-Identifier: Apache-2.0 */
/* taker - a client that takes backups of the first shard (BACKUP BEGIN, NEXT), one after the other,
 * at whoever leads it.
 *
 *   B2  a whole copy is a read of every key at one moment between BEGIN and its answer: each object's
 *       history stays linearizable with it (clients_judge()), and no transaction is in it by half
 *   B3  once the storm is over there is one to be had
 */
#pragma once

#include "sim/world/world.h"

struct shard_backup_client *shard_backup_client_new(
    struct world *w); /* NULL: the plan has none */
void shard_backup_client_stream(struct world *w, struct net_stream *s,
                                enum input_kind kind);
void shard_backup_client_begin(struct world *w);
void shard_backup_client_finish(struct world *w);   /* one more, and no other */
bool shard_backup_client_finished(struct world *w); /* it has come */
