/* SPDX-License-Identifier: Apache-2.0 */
#include "controller/controller.h"

void steward_begin(struct server *s)
{
    s->steward = mem_zero(s->mem, sizeof *s->steward);
    peers_listen(s, MESSAGE_STATUS, retire_message);
    peers_listen(s, MESSAGE_ABSENCE, absence_message);
    s->steward->absences = buf_new(s->mem);
}

void steward_slot_free(struct server *s, struct slot *slot)
{
    retire_free(s, slot);
    force_slot_free(s, slot);
}

void steward_free(struct server *s)
{
    closings_free(s);
    buf_free(&s->steward->absences);
    mem_free(s->mem, s->steward, sizeof *s->steward);
}
