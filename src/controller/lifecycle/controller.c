/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees the controller's state. controller.h describes the module. */
#include "controller/controller.h"

#include "controller/bootstrap.h"
#include "controller/preview/preview.h"
#include "controller/reconcile/integrity.h"
#include "controller/reshard/control.h"
#include "controller/reshard/sender.h"
#include "controller/retention/retention.h"
#include "route/cross_slot.h"

void controller_init(struct server *s)
{
    s->controller = mem_alloc_zeroed(s->mem, sizeof *s->controller);
    peers_register_handler(s, MESSAGE_STATUS, retire_handle_status);
    peers_register_handler(s, MESSAGE_ABSENCE, absence_handle_report);
    peers_register_handler(s, MESSAGE_INTEGRITY, integrity_handle_message);
    peers_register_handler(s, MESSAGE_PAUSED, paxos_change_handle_paused);
    s->controller->absence_report = buf_new(s->mem);
    reshard_senders_init(s);
    retention_init(s);
    preview_init(s);
    s->keyspace_stats.usage.on_undeclared_key = cross_slot_record_undeclared_key;
    s->controller->changed_shards = buf_new(s->mem);
    s->controller->settled_reports = hmap_new(s->mem);
}

void controller_group_free(struct server *s, struct group_state *gs)
{
    retire_free_tombstone_job(s, gs);
    forced_failover_free_reports(s, gs);
    integrity_free(s, gs);
}

void controller_free(struct server *s)
{
    keyspace_close_free(s);
    reshard_reporter_free(s);
    reshard_leader_free(s);
    reshard_cleanups_free(s);
    reshard_senders_free(s);
    retention_free(s);
    bootstrap_free(s);
    buf_free(&s->controller->absence_report);
    buf_free(&s->controller->changed_shards);
    hmap_free(&s->controller->settled_reports);
    mem_free(s->mem, s->controller, sizeof *s->controller);
}
