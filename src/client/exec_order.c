/* SPDX-License-Identifier: Apache-2.0 */
/* This file divides the commands of a transaction into steps, and decides the order in
 * which the steps run. exec_order.h explains the rules. */
#include "client/exec_order.h"

#include <stdlib.h>

#include "admin/slot_map.h"
#include "base/mutation.h"
#include "base/sort.h"
#include "meta/pattern.h"
#include "meta/reshard.h"

/* Maximum number of commands such as KEYS or SCAN that run inside a transaction's atomic
 * batches. Each may examine thousands of keys within one event loop iteration. Further
 * such commands run as separate steps. */
enum { INLINED_COMMANDS_MAX = 32 };

/* A transaction runs in rounds, each with up to four stages: commands without keys, one atomic
 * batch of commands on keys, more commands without keys, and a barrier (a command that must run
 * alone, such as SWAPDB). A command's step number is its round times N_STAGES, plus its stage. */
enum round_stage { STAGE_BEFORE = 0, STAGE_BATCH, STAGE_AFTER, STAGE_BARRIER, N_STAGES };

struct bytes *exec_command_decode_args(const struct exec_command *e, struct buf *scratch,
                                       uint32_t *n_args)
{
    struct cursor in = cursor_of(e->encoded);

    *n_args = command_decode_next(&in, scratch).n_args;
    return (void *)scratch->at;
}

bool exec_command_sets_tracking(const struct command *command)
{
    return command->id == COMMAND_CLIENT_TRACKING || command->id == COMMAND_CLIENT_CACHING;
}

/* ---- inlining ---- */

/* Returns whether a command such as DBSIZE, SCAN or FLUSHDB can run inside a
 * transaction's atomic batch in a keyspace with this `policy`. That requires a single
 * evaluation in the shard to give the complete reply. */
static bool mode_allows_inlining(const struct server *s, const struct exec_order *o,
                                 enum command_id id, const struct policy *policy)
{
    const bool has_leader = policy_has_capability(policy, CAPABILITY_LEADER);

    switch ((int)id) {
    case COMMAND_DBSIZE:
    case COMMAND_RANDOMKEY:
    case COMMAND_SCAN: return !policy_has_capability(policy, CAPABILITY_SLOT_OWNERS);
    case COMMAND_FLUSHDB:
    case COMMAND_FLUSHALL: return has_leader;
    /* KEYS runs inside the atomic batch only if it finds few enough keys, so the batch
     * would depend on the data. A retry with the same request id must send the same
     * batch, so KEYS runs separately if there is a request id. */
    case COMMAND_KEYS:
        return has_leader && !o->keys_too_many && !o->has_request_id &&
               s->meta.cluster.feature_level >= META_FEATURE_EXEC_KEYS;
    }
    return false;
}

static struct bytes match_pattern_of(enum command_id id, const struct bytes *args, uint32_t n_args)
{
    struct bytes glob = id == COMMAND_KEYS ? args[1] : BYTES_OF("*");

    for (uint32_t i = 2; id == COMMAND_SCAN && i + 1 < n_args; i += 2)
        if (bytes_equal_nocase(args[i], "match")) glob = args[i + 1];
    return glob;
}

static bool command_visits_shard(const struct meta *m, uint8_t database, enum command_id id,
                                 const struct key_pattern *pattern, const struct meta_shard *shard)
{
    if (meta_reshard_is_staged(m, shard)) return false;
    if (id == COMMAND_FLUSHALL) return true;
    if (id != COMMAND_FLUSHDB) return key_pattern_may_match(pattern, m, database, shard);
    return m->databases[database] != NULL && shard->keyspace == m->databases[database]->id;
}

/* Returns whether a command such as KEYS or DBSIZE would visit exactly one shard, `home`,
 * which holds all keys of the transaction. */
static bool visits_only_home_shard(const struct meta *m, uint8_t database, enum command_id id,
                                   struct bytes glob, const struct meta_shard *home)
{
    struct key_pattern pattern;

    key_pattern_parse(&pattern, glob);
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct meta_shard *shard = m->shards[i];
        if (shard->group.v != META_GROUP &&
            command_visits_shard(m, database, id, &pattern, shard) != (shard == home))
            return false;
    }
    return true;
}

static bool may_inline_in_batch(struct server *s, const struct client_ctx *c,
                                const struct exec_order *o, const struct exec_command *e)
{
    const struct meta_shard *home = o->sole_group.v == 0 ? NULL
                                                         : meta_shard(&s->meta, o->sole_group);
    const enum command_id id = e->command->id;
    struct slot_set slots;

    if (home == NULL) return false;
    if (IS_MUTANT(s->config.mutant, exec_inlines_all) && id == COMMAND_DBSIZE) return true;
    if (!mode_allows_inlining(s, o, id, &meta_keyspace(&s->meta, home->keyspace)->policy))
        return false;
    /* With --present cluster, commands such as KEYS and SCAN must report only this
     * server's hash slots. They then run as separate steps, outside the atomic batch. */
    if ((e->command->flags & CF_READ) != 0 && slot_map_own_slots(s, c, &slots)) return false;

    struct buf scratch = buf_new(s->mem);
    uint32_t n_args;
    uint64_t position;
    const struct bytes *args = exec_command_decode_args(e, &scratch, &n_args);
    const bool is_allowed = visits_only_home_shard(&s->meta, c->database, id,
                                                   match_pattern_of(id, args, n_args), home) &&
                            (id != COMMAND_SCAN ||
                             fanout_decode_cursor(&s->meta, o->sole_group, args[1], &position));
    buf_free(&scratch);
    return is_allowed;
}

/* ---- roles ---- */

static void assign_exec_roles(struct server *s, const struct client_ctx *c, struct exec_order *o)
{
    uint32_t last_function_use = 0, tries_left = INLINED_COMMANDS_MAX;

    for (uint32_t i = 0; i < o->n; i++)
        if (o->commands[i].command->flags & CF_FUNCTIONS) last_function_use = i;
    for (uint32_t i = 0; i < o->n; i++) {
        struct exec_command *e = &o->commands[i];
        const uint64_t flags = e->command->flags;
        e->role = EXEC_BARRIER;
        if (flags & (CF_SHARD | CF_KEYLESS)) {
            e->role = EXEC_BATCH;
        } else if (flags & CF_FANOUT) {
            if (tries_left == 0) continue;
            tries_left--;
            if (may_inline_in_batch(s, c, o, e)) e->role = EXEC_BATCH;
        } else if (e->command->id == COMMAND_SWAPDB) {
            /* SWAPDB changes which shards the database has. So a later command such as
             * DBSIZE or SCAN must not join a batch in the transaction's original
             * shard. */
            tries_left = 0;
        } else if (!(flags & CF_WRITE) || i >= last_function_use) {
            /* A command without keys does not split the transaction's atomic batch. The
             * exception is a write such as FUNCTION LOAD that precedes a command that may
             * use a function: that write remains a barrier and runs alone. */
            e->role = EXEC_LOCAL;
        }
    }
}

/* ---- steps ---- */

/* Assigns a step to each command, without yet delaying any command for WATCH or FENCE.
 * Also chooses the atomic batch that checks WATCH, FENCE and the request id
 * (o->guarded_step). Returns whether all writes are in one batch. */
static bool assign_exec_steps(struct exec_order *o)
{
    uint32_t round = 0, guarded = UINT32_MAX;
    bool in_batch = false, atomic = true;

    for (uint32_t i = 0; i < o->n; i++) {
        struct exec_command *e = &o->commands[i];
        enum round_stage stage = e->role == EXEC_BATCH ? STAGE_BATCH : STAGE_BARRIER;
        if (e->role == EXEC_LOCAL)
            stage = in_batch && !exec_command_sets_tracking(e->command) ? STAGE_AFTER
                                                                        : STAGE_BEFORE;
        e->step = round * N_STAGES + stage;
        if (command_has_effect(e->command)) {
            if (guarded == UINT32_MAX && e->role != EXEC_LOCAL) guarded = round;
            atomic = atomic && e->role == EXEC_BATCH && round == guarded;
        }
        if (e->role != EXEC_LOCAL) in_batch = e->role == EXEC_BATCH;
        round += e->role == EXEC_BARRIER;
    }
    o->guarded_step = (guarded == UINT32_MAX ? round : guarded) * N_STAGES + STAGE_BATCH;
    return atomic;
}

bool exec_order_compute(struct server *s, const struct client_ctx *c, struct exec_order *o)
{
    bool has_fence = false;

    assign_exec_roles(s, c, o);
    const bool atomic = assign_exec_steps(o);
    for (uint32_t i = 0; i < o->n; i++)
        has_fence |= command_guards_exec(o->commands[i].command);
    for (uint32_t i = 0; i < o->n; i++) {
        struct exec_command *e = &o->commands[i];
        if (e->command->id == COMMAND_FENCE) e->step = o->guarded_step;
        /* With WATCH or FENCE, commands without keys are delayed until those checks have
         * passed. CLIENT TRACKING and CLIENT CACHING are not delayed, because an
         * untracked read would leave a stale entry in the client's cache. */
        if ((has_fence || o->has_watches) && e->role == EXEC_LOCAL &&
            !IS_MUTANT(s->config.mutant, exec_local_unguarded) && e->step < o->guarded_step &&
            !exec_command_sets_tracking(e->command))
            e->step = o->guarded_step - STAGE_BATCH + STAGE_AFTER;
        o->sorted[i] = (uint64_t)e->step << 32 | i;
    }
    qsort(o->sorted, o->n, sizeof *o->sorted, sort_compare_u64);
    return atomic || !(has_fence || o->has_request_id);
}
