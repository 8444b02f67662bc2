/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies backups with the linearizability check. Each completed backup is added to the
 * operation histories that the simulated clients record (basic_clients.h), as if the backup were
 * a read of every key of the shard. */
#include "sim/workloads/basic_clients_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "sim/checkers/reshard_check.h"

static struct parsed_part read_key_from_backup(const struct backup_contents *backup,
                                               const char *key)
{
    struct parsed_part p = {.type = '$'};

    if (!backup_contents_find_value(backup, bytes_of_str(key), &p.text)) p.type = '_';
    return p;
}

static uint32_t value_id_in_backup(struct basic_clients *cs, const struct test_object *o,
                                   const struct backup_contents *backup)
{
    struct parsed_part parts[LINEAR_ACCOUNTS];
    char key[48];

    if (o->kind != OBJECT_BANK) {
        parts[0] = read_key_from_backup(backup, o->key);
        return history_value_id_of_reply(cs, o, &parts[0]);
    }
    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++) {
        snprintf(key, sizeof key, "%s%" PRIu32, o->key, i);
        parts[i] = read_key_from_backup(backup, key);
    }
    return bank_value_id_of_reply(cs, o, parts);
}

static bool is_in_paxos(const struct basic_clients *cs, const struct test_object *o)
{
    return strncmp(o->key, "own:", 4) == 0 && strstr(cs->policy, "MODE paxos") != NULL;
}

/* Returns whether the key was in the shard throughout a backup that ends now. A key with its own
 * prefix changes its shard whenever the operator creates or drops that keyspace. */
static bool stays_in_shard(const struct world *w, const struct test_object *o,
                           struct group_id group)
{
    const struct meta *meta = reshard_newest_meta(w);

    return !o->has_own_prefix && meta != NULL &&
           meta_group_owns_key(meta, group, bytes_of_str(o->key));
}

void basic_clients_record_backup(struct world *w, struct group_id group,
                                 const struct backup_contents *backup, uint64_t from_ns,
                                 uint64_t until_ns)
{
    struct basic_clients *cs = w->clients;

    for (uint32_t i = 0; i < cs->n_objects; i++) {
        struct test_object *o = cs->objects[i];
        if (o->n_ops == 0 || o->ops[0].invoked_ns > until_ns || !stays_in_shard(w, o, group))
            continue;
        const struct linear_op op = {.kind = LINEAR_READ,
                                     .client = cs->n_clients + 1,
                                     .result_value = value_id_in_backup(cs, o, backup)};
        const uint32_t at = history_invoke_op(cs, o, &op);
        o->ops[at].invoked_ns = from_ns;
        o->ops[at].completed_ns = until_ns;
        o->states[at] = is_in_paxos(cs, o) ? OP_BACKUP_READ : OP_OK;
    }
}
