/* SPDX-License-Identifier: Apache-2.0 */
/* Decides what a keyspace's options mean for the commands that the keyspace has served. */
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "controller/preview/preview.h"
#include "shard/multi/site.h"
#include "wire/status_record.h"

enum { USAGE_RECORDS_MAX = 1024 }; /* The most uses that one server reports. */

struct consequence {
    const char *result, *reason; /* Both are NULL if the use works as in MODE raft. */
};

static struct consequence fails(const char *reason)
{
    return (struct consequence){"fails", reason};
}

static struct consequence may_succeed_twice(const char *reason)
{
    return (struct consequence){"may succeed twice", reason};
}

/* ---- the rules ---- */

static bool delivers_element(const struct command *c)
{
    return site_is_pop_command(c->id) ||
           ((c->flags & CF_BLOCKING) != 0 && (c->flags & CF_WRITE) != 0) ||
           c->id == COMMAND_XCLAIM || c->id == COMMAND_XAUTOCLAIM;
}

static bool returns_next_number(const struct command *c)
{
    return c->id == COMMAND_INCR || c->id == COMMAND_INCRBY || c->id == COMMAND_DECR ||
           c->id == COMMAND_DECRBY || c->id == COMMAND_HINCRBY || c->id == COMMAND_JSON_NUMINCRBY;
}

static struct consequence consequence_of_call(const struct command *c, const struct policy *p)
{
    const bool uses_siblings = c->id == COMMAND_VGET || c->id == COMMAND_VSET ||
                               c->id == COMMAND_VDEL;

    if ((c->flags & CF_LOCK) != 0 && !policy_supports_locks(p))
        return fails("only MODE raft has locks and fencing tokens");
    if (uses_siblings && !policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        return fails("only MODE multi has siblings");
    if (!policy_has_capability(p, CAPABILITY_LARGE_COLLECTIONS) && strcmp(c->group, "stream") == 0)
        return fails("MODE paxos has no streams");
    if (!policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        return (struct consequence){NULL, NULL};
    if ((c->flags & (CF_WRITE | CF_SHARD)) == (CF_WRITE | CF_SHARD) && !site_can_merge_command(c))
        return fails("MODE multi cannot merge concurrent executions of this command");
    if (c->id == COMMAND_XREAD)
        return (struct consequence){"may skip entries",
                                    "another replica's entry can arrive with an "
                                    "older ID; use a consumer group"};
    if (returns_next_number(c))
        return (struct consequence){"may repeat a number",
                                    "two replicas can return the same number, so the result is "
                                    "no unique id and enforces no limit"};
    if (!delivers_element(c)) return (struct consequence){NULL, NULL};
    return p->strict && (c->flags & CF_BLOCKING) != 0 && strcmp(c->group, "stream") != 0
               ? fails("STRICT refuses blocking pops")
               : may_succeed_twice("two replicas can deliver the same element");
}

static struct consequence consequence_of_key_layout(enum usage_kind kind, const struct policy *p)
{
    if (policy_has_capability(p, CAPABILITY_TRANSACTIONS)) return (struct consequence){NULL, NULL};
    if (kind == USAGE_OTHER_KEYSPACE)
        return fails("the keys are in several keyspaces, which requires MODE raft or primary");
    if (policy_has_capability(p, CAPABILITY_SLOT_OWNERS))
        return fails("the keys are in several hash slots; use a hash tag");
    if (p->shards == 1) return (struct consequence){NULL, NULL};
    return kind == USAGE_SEVERAL_SHARDS
               ? fails("the keys are in several shards; use a hash tag, or SHARDS 1")
               : (struct consequence){
                     "may fail", "the keys can be in several shards; use a hash tag, or SHARDS 1"};
}

static struct consequence consequence_of_use(const struct command *c, enum usage_kind kind,
                                             const struct policy *p)
{
    if (kind == USAGE_CALL) return consequence_of_call(c, p);
    if (kind >= USAGE_SEVERAL_SLOTS) return consequence_of_key_layout(kind, p);
    if (!policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        return (struct consequence){NULL, NULL};
    if (kind == USAGE_SET_IF_ABSENT)
        return p->strict ? fails("STRICT refuses set-if-absent writes")
                         : may_succeed_twice("two replicas can both find the key absent");
    if (kind == USAGE_EXPLICIT_ID)
        return p->strict ? fails("STRICT refuses XADD with an explicit ID")
                         : may_succeed_twice("two replicas can add entries with the same ID");
    if (kind == USAGE_REQUEST_ID)
        return p->strict ? fails("STRICT refuses writes with a request id")
                         : may_succeed_twice("a retry on another replica can execute again");
    return may_succeed_twice(kind == USAGE_COMPARISON
                                 ? "the condition is checked only on the local replica"
                                 : "the script decides from the local replica's data");
}

void preview_init(struct server *s)
{
    for (enum command_id id = 1; id < COMMAND_END; id++) {
        const struct command *c = command_by_id(id);
        uint8_t *watched = &s->keyspace_stats.usage.watched[id];

        for (enum policy_mode mode = 1; mode < MODE_END; mode++)
            if (consequence_of_call(c, &(struct policy){.mode = mode}).result != NULL)
                *watched |= USAGE_WATCH_CALLS;
        if (!command_is_script(c) && (c->next_key != NULL || c->last_key != c->first_key))
            *watched |= USAGE_WATCH_SLOTS;
    }
}

/* ---- collecting the uses ---- */

bool preview_encode_usage(const struct server *s, uint32_t keyspace, struct buf *out)
{
    const struct usage_table *table = &s->keyspace_stats.usage;
    uint64_t n = 0, id;
    void *value;

    /* The uses outside scripts come first, because there may be any number of scripts. */
    for (int of_scripts = 0; of_scripts <= 1; of_scripts++)
        for (uint64_t at = 0; hmap_next(&table->entries, &at, &id, &value);) {
            const struct usage_entry *e = value;
            if (e->keyspace != keyspace || (e->script[0] != '\0') != of_scripts) continue;
            if (++n > USAGE_RECORDS_MAX) return false;
            const struct status_usage use = {e->kind, e->count,
                                             bytes_of_str(command_by_id(e->command)->name),
                                             bytes_of_str(e->script)};
            status_record_put(
                out, &(struct status_record){.kind = STATUS_RECORD_USAGE, .as.usage = use});
        }
    return !table->is_incomplete;
}

struct finding {
    struct status_usage use;
    struct consequence consequence;
};

static int compare_findings(const void *a, const void *b)
{
    const struct finding *x = a, *y = b;
    int order = strcmp(x->consequence.result, y->consequence.result);

    if (order == 0) order = bytes_compare(x->use.script, y->use.script);
    if (order == 0) order = bytes_compare(x->use.command, y->use.command);
    return order != 0 ? order : strcmp(x->consequence.reason, y->consequence.reason);
}

static void collect_findings(struct bytes records, const struct policy *after, struct buf *out)
{
    struct cursor in = cursor_of(records);
    struct status_record record;

    while (status_record_find(&in, STATUS_RECORD_USAGE, &record)) {
        const struct status_usage use = record.as.usage;
        const struct command *c = command_by_name(use.command);
        if (c == NULL || use.kind == 0 || use.kind >= USAGE_KIND_END) continue;
        const struct finding f = {use, consequence_of_use(c, (enum usage_kind)use.kind, after)};
        if (f.consequence.result != NULL) buf_put(out, &f, sizeof f);
    }
}

void preview_reply_commands(struct server *s, const struct gather *g, const struct policy *after,
                            struct reply *reply)
{
    struct buf memory = buf_new(s->mem);
    size_t n = 0;

    for (uint32_t i = 0; i < g->n_parts; i++)
        collect_findings(buf_bytes(&g->parts[i].records), after, &memory);
    struct finding *all = (struct finding *)(void *)memory.at;
    const size_t n_all = memory.len / sizeof *all;
    if (n_all > 0) qsort(all, n_all, sizeof *all, compare_findings);
    for (size_t i = 0; i < n_all; i++)
        if (n > 0 && compare_findings(&all[n - 1], &all[i]) == 0)
            all[n - 1].use.count = min_u64(all[n - 1].use.count + all[i].use.count, INT64_MAX);
        else
            all[n++] = all[i];
    reply_array(reply, n);
    for (size_t i = 0; i < n; i++) {
        reply_map(reply, 5);
        reply_map_field_bytes(reply, "command", all[i].use.command);
        reply_map_field_bytes(reply, "script", all[i].use.script);
        reply_map_field_uint(reply, "calls", all[i].use.count);
        reply_map_field_str(reply, "result", all[i].consequence.result);
        reply_map_field_str(reply, "reason", all[i].consequence.reason);
    }
    buf_free(&memory);
}
