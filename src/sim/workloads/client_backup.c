/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies backups with the linearizability check. Each completed backup is added to the
 * operation histories that the simulated clients record (client.h), as if the backup were
 * a read of every key. */
#include "sim/workloads/client_state.h"

#include <inttypes.h>
#include <stdio.h>

static struct parsed_part part_of_copy(const struct backup_contents *copy, const char *key)
{
    struct parsed_part p = {.type = '$'};

    if (!backup_contents_value(copy, bytes_of_str(key), &p.b)) p.type = '_';
    return p;
}

static uint32_t value_in_copy(struct clients *cs, const struct object *o,
                              const struct backup_contents *copy)
{
    struct parsed_part parts[LINEAR_ACCOUNTS];
    char key[48];

    if (o->kind != OBJECT_BANK) {
        parts[0] = part_of_copy(copy, o->key);
        return client_value_of_part(cs, o, &parts[0]);
    }
    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++) {
        snprintf(key, sizeof key, "%s%" PRIu32, o->key, i);
        parts[i] = part_of_copy(copy, key);
    }
    return client_bank_from_reply(cs, o, parts);
}

static bool has_no_leader(const struct clients *cs)
{
    return cs->policy != NULL && strcmp(cs->policy, "MODE paxos") == 0;
}

void clients_record_backup(struct world *w, const struct backup_contents *copy, uint64_t from_ns,
                           uint64_t until_ns)
{
    struct clients *cs = w->clients;

    for (uint32_t i = 0; i < cs->n_objects; i++) {
        struct object *o = cs->objects[i];
        if (o->n_ops == 0 || o->ops[0].call > until_ns) continue;
        const struct linear_op op = {
            .kind = LINEAR_READ, .client = cs->n + 1, .out = value_in_copy(cs, o, copy)};
        const uint32_t at = client_op_add(cs, o, &op);
        o->ops[at].call = from_ns;
        o->ops[at].done = until_ns;
        o->states[at] = has_no_leader(cs) ? OP_COPIED : OP_TOLD;
    }
}
