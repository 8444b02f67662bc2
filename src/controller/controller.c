/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees the controller's state. controller.h describes the module. */
#include "controller/controller.h"

#include "controller/bootstrap.h"
#include "controller/integrity.h"
#include "controller/reshard/control.h"
#include "controller/reshard/sender.h"

void controller_begin(struct server *s)
{
    s->controller = mem_alloc_zeroed(s->mem, sizeof *s->controller);
    peers_listen(s, MESSAGE_STATUS, retire_message);
    peers_listen(s, MESSAGE_ABSENCE, absence_message);
    peers_listen(s, MESSAGE_INTEGRITY, integrity_message);
    peers_listen(s, MESSAGE_PAUSED, paxos_change_message);
    s->controller->absences = buf_new(s->mem);
    reshard_senders_begin(s);
    s->controller->changed_shards = buf_new(s->mem);
    s->controller->settled = hmap_new(s->mem);
}

void controller_group_free(struct server *s, struct group_state *gs)
{
    retire_free(s, gs);
    force_group_free(s, gs);
    integrity_free(s, gs);
}

void controller_free(struct server *s)
{
    closings_free(s);
    reshard_reporter_free(s);
    reshard_leader_free(s);
    reshard_cleanups_free(s);
    reshard_senders_free(s);
    bootstrap_free(s);
    buf_free(&s->controller->absences);
    buf_free(&s->controller->changed_shards);
    hmap_free(&s->controller->settled);
    mem_free(s->mem, s->controller, sizeof *s->controller);
}
