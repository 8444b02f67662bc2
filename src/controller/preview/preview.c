/* SPDX-License-Identifier: Apache-2.0 */
/* Executes KEYSPACE PREVIEW. See preview.h. */
#include "controller/preview/preview.h"

#include "base/minmax.h"
#include "controller/controller.h"
#include "controller/reshard/move_check.h"
#include "meta/commands/keyspace_command.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "route/request/task.h"
#include "wire/status_record.h"

struct preview {
    struct task task;
    struct meta_text name;
    struct policy before, after;            /* Without their scripts. */
    struct buf shards_before, shards_after; /* Arrays of struct meta_shard. */
    struct buf refusal;                     /* The error reply that ALTER would get, or empty. */
    struct gather *gather;                  /* NULL if the command is invalid. */
    struct move_check *move;                /* NULL if the change copies no keys. */
};

/* ---- on each server ---- */

static void encode_observations(struct server *s, uint32_t keyspace, struct buf *out)
{
    const struct status_observer observer = {(s->now.ns - s->started.ns) / NS_PER_MS,
                                             !preview_encode_usage(s, keyspace, out)};

    preview_encode_round_trips(s, out);
    status_record_put(
        out, &(struct status_record){.kind = STATUS_RECORD_OBSERVER, .as.observer = observer});
}

void preview_encode_observations(struct server *s, const struct report *request, struct buf *out)
{
    struct cursor in = cursor_of(request->records);
    struct status_record record;

    if (status_record_find(&in, STATUS_RECORD_OBSERVER, &record))
        encode_observations(s, request->keyspace, out);
}

/* ---- the reply ---- */

static struct preview_layout layout_of(const struct policy *policy, const struct buf *shards)
{
    return (struct preview_layout){policy, (const struct meta_shard *)(const void *)shards->at,
                                   (uint32_t)(shards->len / sizeof(struct meta_shard))};
}

static void reply_guarantees(struct mem *mem, const struct preview_layout *l, struct reply *reply)
{
    struct buf text = buf_new(mem);

    reply_map(reply, 4);
    reply_map_field_str(reply, "mode", policy_mode_name(l->policy->mode));
    policy_print(&text, l->policy);
    reply_map_field_bytes(reply, "options", buf_bytes(&text));
    text.len = 0;
    preview_describe_writes(l->policy, l->shards[0].n_voters, &text);
    reply_map_field_bytes(reply, "writes", buf_bytes(&text));
    reply_map_field_str(reply, "reads", preview_describe_reads(l->policy));
    buf_free(&text);
}

static void reply_obstacles(const struct move_check *c, struct reply *reply)
{
    const struct obstacle_summary *found = c != NULL ? move_check_obstacles(c) : NULL;
    uint32_t n = 0;
    struct bytes key;

    for (enum obstacle kind = 1; found != NULL && kind < OBSTACLE_END; kind++)
        n += found[kind].count > 0;
    reply_array(reply, n);
    for (enum obstacle kind = 1; found != NULL && kind < OBSTACLE_END; kind++) {
        const struct obstacle_summary *sum = &found[kind];
        const struct obstacle_text *text = obstacle_text(kind);
        if (sum->count == 0) continue;
        reply_map(reply, 5);
        reply_map_field_str(reply, "kind", text->name);
        reply_map_field_uint(reply, "count", sum->count);
        reply_map_field_str(reply, "description", sum->count == 1 ? text->singular : text->plural);
        reply_map_field_str(reply, "remedy", text->remedy);
        reply_bulk_str(reply, "examples");
        reply_array(reply, sum->n_examples);
        for (struct cursor in = cursor_of(buf_bytes(&sum->examples)); get_blob(&in, &key);)
            reply_bulk(reply, key);
    }
}

static bool find_observer(const struct gather_part *part, struct status_record *out)
{
    struct cursor in = cursor_of(buf_bytes(&part->records));

    return status_record_find(&in, STATUS_RECORD_OBSERVER, out);
}

/* Writes the three fields that say how complete the list of commands is. */
static void reply_coverage(const struct server *s, const struct gather *g, struct reply *reply)
{
    uint64_t shortest_ms = INT64_MAX;
    uint32_t n_missing = 0;
    bool is_truncated = false;
    struct status_record record;

    for (uint32_t i = 0; i < g->n_parts; i++) {
        const bool has_replied = find_observer(&g->parts[i], &record);
        n_missing += !has_replied;
        if (has_replied) shortest_ms = min_u64(shortest_ms, record.as.observer.uptime_ms);
        is_truncated |= has_replied && record.as.observer.is_incomplete != 0;
    }
    reply_map_field_uint(reply, "observed_ms", shortest_ms);
    reply_map_field_uint(reply, "truncated", is_truncated);
    reply_bulk_str(reply, "unreachable");
    reply_array(reply, n_missing);
    for (uint32_t i = 0; i < g->n_parts; i++)
        if (!find_observer(&g->parts[i], &record))
            reply_bulk_str(reply, meta_server_name(&s->meta, g->parts[i].server));
}

static void reply_preview(struct server *s, const struct preview *p, struct reply *reply)
{
    const struct preview_layout before = layout_of(&p->before, &p->shards_before);
    const struct preview_layout after = layout_of(
        &p->after, p->shards_after.len > 0 ? &p->shards_after : &p->shards_before);
    /* An error reply is '-', the text and CRLF. */
    const struct bytes refusal = p->refusal.len > 0
                                     ? (struct bytes){p->refusal.at + 1, p->refusal.len - 3}
                                     : BYTES_OF("");

    reply_map(reply, 11);
    reply_map_field_str(reply, "keyspace", p->name.at);
    reply_map_field_bytes(reply, "error", refusal);
    reply_map_field_uint(reply, "copies_keys", reshard_is_needed(&p->before, &p->after));
    reply_bulk_str(reply, "before");
    reply_guarantees(s->mem, &before, reply);
    reply_bulk_str(reply, "after");
    reply_guarantees(s->mem, &after, reply);
    reply_bulk_str(reply, "obstacles");
    reply_obstacles(p->move, reply);
    reply_bulk_str(reply, "commands");
    preview_reply_commands(s, p->gather, &p->after, reply);
    reply_bulk_str(reply, "latency");
    preview_reply_latency(s, p->gather, &before, &after, reply);
    reply_coverage(s, p->gather, reply);
}

/* ---- the task ---- */

static bool preview_step(struct server *s, struct task *t)
{
    struct preview *p = (struct preview *)(void *)t;

    if (p->gather == NULL) {
        buf_put(&t->reply->bytes, p->refusal.at, p->refusal.len);
        return true;
    }
    if (!gather_is_complete(s, p->gather)) return false;
    if (p->move != NULL && !move_check_step(s, p->move, t->reply->client_ctx)) return false;
    if (p->move != NULL && p->refusal.len == 0)
        (void)move_check_reply_if_refused(p->move, &(struct reply){&p->refusal, 2});
    reply_preview(s, p, &(struct reply){&t->reply->bytes, t->resp});
    return true;
}

static void free_preview(struct server *s, struct task *t)
{
    struct preview *p = (struct preview *)(void *)t;

    if (p->gather != NULL) gather_release(s, p->gather);
    if (p->move != NULL) move_check_free(s, p->move);
    buf_free(&p->shards_before);
    buf_free(&p->shards_after);
    buf_free(&p->refusal);
}

/* Evaluates the ALTER and discards its change. Keeps its error, and the shards that it plans. */
static void evaluate_alter(struct server *s, struct preview *p, const struct bytes *args,
                           uint32_t n_args)
{
    const struct meta_observer observer = reconcile_meta_callbacks(s);
    struct buf effects = buf_new(s->mem);
    struct meta_record_key key;
    struct meta_shard shard;
    struct effect e;

    meta_eval_keyspace_command(&s->meta, &observer, args, n_args, &(struct meta_change){&effects},
                               &(struct reply){&p->refusal, 2});
    if (p->refusal.at[0] != '-') p->refusal.len = 0;
    for (struct cursor in = cursor_of(buf_bytes(&effects));
         effect_decode(&in, &e) == EFFECT_OK && record_key_decode(e.key, &key);)
        if (key.kind == RECORD_SHARD && record_shard_decode(e.value, &shard))
            buf_put(&p->shards_after, &shard, sizeof shard);
    buf_free(&effects);
}

static void begin_preview(struct server *s, struct preview *p, const struct bytes *args,
                          uint32_t n_args)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, args[2]);
    struct buf request = buf_new(s->mem);
    const struct meta_shard *shard;

    evaluate_alter(s, p, args, n_args);
    if (k == NULL || !keyspace_command_parse_policy(&s->meta, args, n_args, &p->after)) return;
    p->name = k->name;
    p->before = k->policy;
    p->before.script = p->after.script = (struct bytes){NULL, 0};
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++)
        buf_put(&p->shards_before, shard, sizeof *shard);
    p->move = move_check_begin(s, args, n_args, true);
    status_record_put(&request, &(struct status_record){.kind = STATUS_RECORD_OBSERVER});
    p->gather = gather_start_with_records(s, REPORT_GET_ACTIVITY, k->id, buf_bytes(&request));
    encode_observations(s, k->id, &p->gather->parts[0].records);
    buf_free(&request);
}

void preview_run_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args)
{
    static const struct task_kind kind = {
        .size = sizeof(struct preview), .step = preview_step, .cleanup = free_preview};

    if (s->meta.cluster.feature_level < META_FEATURE_LOGICAL_RESHARD) {
        client_reply_error(s, c,
                           "ERR KEYSPACE PREVIEW is not available until all servers run a version "
                           "that supports it");
        return;
    }
    struct preview *p = task_new(s, c, &kind);
    struct bytes *alter = mem_alloc(s->mem, n_args * sizeof *alter);

    memcpy(alter, args, n_args * sizeof *alter);
    alter[1] = BYTES_OF("alter");
    p->shards_before = p->shards_after = p->refusal = buf_new(s->mem);
    begin_preview(s, p, alter, n_args);
    mem_free(s->mem, alter, n_args * sizeof *alter);
    task_start(s, &p->task);
}
