/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the startup stage from the server's phase. See stage.h. */
#include "server/stage.h"

#include "context/context.h"

enum server_stage server_startup_stage(const struct server *s)
{
    if (s->phase == PHASE_OPENING) return s->wal_open ? STAGE_SYNCING : STAGE_RECOVERING;
    return s->phase == PHASE_JOINING ? STAGE_JOINING : STAGE_SERVING;
}
