/* SPDX-License-Identifier: Apache-2.0 */
/* The simulated operator: a client that sends administrative commands from a queue, one
 * at a time. The cluster setup and the injected faults add commands to the queue. See
 * client.h. */
#include "sim/workloads/client_state.h"

#include <inttypes.h>
#include <stdio.h>

static void order_put(struct clients *cs, int target, bool once, const char *text)
{
    struct operator_command *o = mem_alloc_zeroed(&cs->world->mem, sizeof *o);

    check(strlen(text) < sizeof o->text);
    memcpy(o->text, text, strlen(text) + 1);
    o->target = target;
    o->once = once;
    o->is_failover = strncmp(text, "FAILOVER", 8) == 0;
    o->is_force = o->is_failover && strstr(text, " FORCE") != NULL;
    *cs->orders_end = o;
    cs->orders_end = &o->next;
}

/* Queues a KEYSPACE CREATE, or a KEYSPACE DROP if `drops` is set, for the prefix of the
 * key `o`. Both commands count as operations on that key in the linearizability check:
 * CREATE succeeds only if the key is absent, and DROP deletes the key. In a plan that
 * reshards, CREATE adopts the key, and must have no visible effect. */
static void order_keyspace(struct client *c, struct object *o, bool drops)
{
    struct clients *cs = c->all;
    const char *options = plan_reshards(cs->world->plan) ? " MODE raft ADOPT" : " MODE raft";
    char text[META_COMMAND_BYTES_MAX];

    snprintf(text, sizeof text, "KEYSPACE %s %.*s%s", drops ? "DROP" : "CREATE", (int)o->n_space,
             o->key, drops ? "" : options);
    order_put(cs, -1, true, text);
    cs->orders->object = o;
}

static void order_some_keyspace(struct client *c)
{
    struct object *o = c->all->active[prng_below(&c->prng, OBJECTS_ACTIVE)];
    struct object *other = c->all->active[prng_below(&c->prng, OBJECTS_ACTIVE)];

    /* Of two random keys, prefer the one with fewer recorded operations. The KEYSPACE
     * CREATE for that key's prefix is then more likely to race with the key's first
     * write. */
    if (o != NULL && other != NULL && other->n_ops < o->n_ops) o = other;
    if (o == NULL || !o->own_space || o->n_ops >= OPS_PER_OBJECT) return;
    if (o->made && prng_chance(&c->prng, 500)) return;
    order_keyspace(c, o, o->made);
}

static void keyspace_asked(struct client *c, struct operator_command *o)
{
    struct linear_op op = client_op_of(
        c, strncmp(o->text, "KEYSPACE DROP", 13) == 0 ? LINEAR_WRITE : LINEAR_TOUCH);

    /* KEYSPACE DROP deletes the tested key in that keyspace. The linearizability check
     * records this as a write of the value id 0, which means absent. */
    op.a = 0;
    o->op = client_op_add(c->all, o->object, &op);
}

static void keyspace_told(struct clients *cs, const struct operator_command *o,
                          const struct parsed_part *p)
{
    struct linear_op *op = &o->object->ops[o->op];
    const bool drops = op->kind == LINEAR_WRITE;
    const bool adopts = !drops && plan_reshards(cs->world->plan);
    uint64_t *marks = cs->world->report.marks;

    if (p->type == '+') {
        o->object->made = !drops;
        marks[drops ? MARK_keyspaces_dropped : MARK_keyspaces_made]++;
        client_op_end(cs, o->object, o->op, adopts ? OP_DROPPED : OP_TOLD);
    } else if (!drops && client_text_begins(p->b, "KEYSEXIST 1 ")) {
        op->yes = true;
        marks[MARK_keyspaces_refused]++;
        client_op_end(cs, o->object, o->op, OP_TOLD);
    } else if (client_text_begins(p->b, "UNCERTAIN ")) {
        o->object->made = !o->object->made;
        client_op_end(cs, o->object, o->op, adopts ? OP_DROPPED : OP_UNKNOWN);
    } else {
        /* The command changed nothing. KEYSPACE CREATE found an existing keyspace,
         * KEYSPACE DROP found no keyspace, or there is no leader. */
        if (client_text_begins(p->b, "ERR ")) o->object->made = true;
        if (client_text_begins(p->b, "NOKEYSPACE ")) o->object->made = false;
        client_op_end(cs, o->object, o->op, OP_DROPPED);
    }
}

void operator_pop_command(struct clients *cs)
{
    struct operator_command *o = cs->orders;

    cs->orders = o->next;
    if (cs->orders == NULL) cs->orders_end = &cs->orders;
    mem_free(&cs->world->mem, o, sizeof *o);
}

/* Records from the reply `p` whether FAILOVER FORCE may have lost acknowledged writes. A
 * plain OK means that no write was lost. An error other than UNCERTAIN means that the
 * failover did not happen. After any other reply, writes may be lost. */
static void force_told(struct clients *cs, const struct parsed_part *p)
{
    const bool sure = p->type == '+' && bytes_equal(p->b, BYTES_OF("OK"));
    const bool uncertain = p->type == '-' && client_text_begins(p->b, "UNCERTAIN ");

    cs->may_lose = cs->may_lose || uncertain || (p->type == '+' && !sure);
    cs->world->report.marks[MARK_forced] += sure;
    cs->world->report.marks[MARK_forced_loss] += p->type == '+' && !sure;
}

void operator_take_reply(struct client *c, const struct parsed_part *p)
{
    struct clients *cs = c->all;
    struct operator_command *o = cs->orders;
    const bool ok = p->type != '-';

    if (o == NULL) return;
    snprintf(cs->last_refusal, sizeof cs->last_refusal, "%.*s",
             (int)(p->b.len < 110 ? p->b.len : 110), (const char *)p->b.at);
    world_log(cs->world, "operator: %s: %s", o->text, cs->last_refusal);
    if (o->object != NULL) keyspace_told(cs, o, p);
    if (ok && strncmp(o->text, "SERVER", 6) == 0) cs->world->report.marks[MARK_server_orders]++;
    if (o->is_force) force_told(cs, p);
    if (ok && o->is_failover) cs->world->report.marks[MARK_failovers] += !o->is_force;
    /* An "exists" error for KEYSPACE CREATE counts as success. An earlier attempt has
     * created the keyspace, but the reply to that attempt was lost. */
    const bool made = strstr(cs->last_refusal, "exists") != NULL &&
                      strncmp(o->text, "KEYSPACE CREATE", 15) == 0;
    if (ok || o->once || made) operator_pop_command(cs);
}

void operator_tick(struct client *c)
{
    struct clients *cs = c->all;
    const bool keyspaces = (cs->world->plan->traits & PLAN_KEYSPACES) != 0;

    if (cs->orders == NULL && keyspaces && cs->asking) order_some_keyspace(c);
    struct operator_command *o = cs->orders;
    if (o == NULL || c->n_pending > 0) return;
    if (o->target >= 0 && cs->world->machines[o->target].removed) {
        /* The target server was removed, so skip the command. */
        operator_pop_command(cs);
        return;
    }
    if (c->stream != NULL && o->target >= 0 && c->target != (uint32_t)o->target) client_give_up(c);
    if (c->stream == NULL) {
        const uint32_t any = (uint32_t)prng_below(&c->prng, cs->world->plan->machines);
        client_dial(c, o->target >= 0 ? (uint32_t)o->target : any);
        return;
    }
    if (!c->up) return;
    if (o->object != NULL) keyspace_asked(c, o);
    client_put_words(&c->out, o->text);
    client_expect(c, PENDING_META_COMMAND, NULL, 0, 1);
    client_send_output(c);
}

void clients_make_keyspaces(struct world *w)
{
    struct clients *cs = w->clients;
    char text[META_COMMAND_BYTES_MAX];

    if (cs->policy != NULL) {
        const int len = snprintf(text, sizeof text, "KEYSPACE CREATE own %s", cs->policy);
        if (w->plan->maxlag_ms > 0)
            snprintf(text + len, sizeof text - (size_t)len, " MAXLAG %" PRIu32, w->plan->maxlag_ms);
        order_put(cs, -1, false, text);
        if (!plan_reserves_keyspace(w->plan)) cs->keyspaces[0] = "own:";
    }
    if (w->plan->shards > 1) {
        snprintf(text, sizeof text, "KEYSPACE CREATE wide MODE raft SHARDS %u", w->plan->shards);
        order_put(cs, -1, false, text);
        cs->keyspaces[cs->n_keyspaces++] = "wide:";
    }
    if ((w->plan->traits & PLAN_SESSIONS) != 0 && cs->policy == NULL) {
        order_put(cs, -1, false, "KEYSPACE CREATE any MODE raft READ any");
        order_put(cs, -1, false, "KEYSPACE CREATE loose MODE primary READ any");
    }
    if ((w->plan->traits & PLAN_LEASE) != 0) {
        order_put(cs, -1, false, "KEYSPACE CREATE lease MODE raft READ lease");
        cs->keyspaces[cs->n_keyspaces++] = "lease:";
    }
}

static void order_for_each_keyspace(struct world *w, const char *before, const char *after)
{
    struct clients *cs = w->clients;
    char text[META_COMMAND_BYTES_MAX];

    for (uint32_t i = 0; i < cs->n_keyspaces; i++) {
        const char *prefix = cs->keyspaces[i];
        const int len = prefix[0] != 0 ? (int)strlen(prefix) - 1 : 7;
        snprintf(text, sizeof text, "%s %.*s %s", before, len, prefix[0] != 0 ? prefix : "default",
                 after);
        order_put(cs, -1, true, text);
    }
}

void clients_failover(struct world *w, uint32_t machine)
{
    char after[32];

    snprintf(after, sizeof after, "TO %s", w->machines[machine].name);
    order_for_each_keyspace(w, "FAILOVER", after);
}

void clients_force(struct world *w, uint32_t machine)
{
    order_put(w->clients, (int)machine, true, "FAILOVER own FORCE");
}

void clients_failover_to_region(struct world *w, uint32_t machine, const char *region, bool force)
{
    char text[META_COMMAND_BYTES_MAX];

    snprintf(text, sizeof text, "FAILOVER own TO REGION %s%s", region, force ? " FORCE" : "");
    order_put(w->clients, (int)machine, !force, text);
}

void clients_replicas(struct world *w, uint32_t replicas)
{
    char after[32];

    snprintf(after, sizeof after, "REPLICAS %u", replicas);
    order_for_each_keyspace(w, "KEYSPACE ALTER", after);
}

void clients_server(struct world *w, enum server_meta_command order, uint32_t machine,
                    uint32_t other)
{
    static const char *const words[] = {
        [META_COMMAND_DRAIN] = "DRAIN",
        [META_COMMAND_ACTIVATE] = "ACTIVATE",
        [META_COMMAND_REMOVE] = "REMOVE",
        [META_COMMAND_REPLACE] = "REPLACE",
        /* SERVER REPLACE with only one name, for a server that returns under that
         * name. */
        [META_COMMAND_RENEW] = "REPLACE",
    };
    char text[META_COMMAND_BYTES_MAX];
    const bool replaces = order == META_COMMAND_REPLACE;

    w->machines[machine].removal_asked |= order == META_COMMAND_REMOVE || replaces;
    snprintf(text, sizeof text, "SERVER %s %s%s%s", words[order], w->machines[machine].name,
             replaces ? " " : "", replaces ? w->machines[other].name : "");
    order_put(w->clients, -1, true, text);
}

void clients_alter(struct world *w, uint32_t policy)
{
    char text[META_COMMAND_BYTES_MAX];

    snprintf(text, sizeof text, "KEYSPACE ALTER own %s", w->plan->policies[policy]);
    order_put(w->clients, -1, true, text);
}

void clients_probe(struct world *w)
{
    struct clients *cs = w->clients;
    char text[META_COMMAND_BYTES_MAX];

    for (uint32_t m = 0; m < w->plan->machines; m++) {
        for (uint32_t k = 0; k < cs->n_keyspaces; k++) {
            const uint32_t n = strcmp(cs->keyspaces[k], "wide:") == 0 ? PROBES : 2;
            for (uint32_t i = 0; i < n; i++) {
                snprintf(text, sizeof text, "SET %sprobe-%u x%u", cs->keyspaces[k], i, m);
                order_put(cs, (int)m, false, text);
            }
        }
    }
}

bool clients_operator_done(struct world *w)
{
    return w->clients->orders == NULL;
}
