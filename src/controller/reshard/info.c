/* SPDX-License-Identifier: Apache-2.0 */
/* Shows a resharding to operators: in the log, as cluster events, and in KEYSPACE INFO. */
#include <stdio.h>

#include "base/utf8.h"
#include "context/event_log.h"
#include "controller/reshard/control.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

enum { STEP_TEXT_MAX = 256 };

const char *reshard_format_cause(const struct meta_reshard *r, struct viewer viewer,
                                 char text[RESHARD_CAUSE_TEXT_MAX])
{
    const char *cause = reshard_failure_text(r->failure);
    struct bytes rest = failed_key_for(&r->failed_key, viewer);
    char key[96];

    if (!reshard_failure_is_permanent(r->failure)) return cause;
    const int len = viewer.level >= SEES_NAMES ? (int)utf8_escape(&rest, key, sizeof key) : 0;
    if (len > 0)
        snprintf(text, RESHARD_CAUSE_TEXT_MAX, "%s ('%.*s%s')", cause, len, key,
                 rest.len > 0 ? "..." : "");
    else
        snprintf(text, RESHARD_CAUSE_TEXT_MAX, "%s (the servers' logs have its name)", cause);
    return text;
}

/* ---- the log and the events ---- */

/* Describes the step that led from `before` to the current record. Returns false if the
 * step only started or abandoned a round. */
static bool describe_reshard_step(const struct meta *m, const struct meta_reshard *before,
                                  char text[STEP_TEXT_MAX])
{
    const struct meta_reshard *r = &m->reshard;
    const uint32_t n = r->destinations.n;
    char cause[RESHARD_CAUSE_TEXT_MAX];

    if (r->id == 0 || (r->phase == before->phase && r->staging == before->staging)) return false;
    if (r->cancelled)
        snprintf(text, STEP_TEXT_MAX, "was cancelled, because %s; no keys were moved",
                 reshard_format_cause(r, VIEWER_OPERATOR, cause));
    else if (r->phase == RESHARD_IDLE)
        snprintf(text, STEP_TEXT_MAX, "has finished");
    else if (r->phase == RESHARD_CLEANING && meta_reshard_changes_mode(m))
        snprintf(text, STEP_TEXT_MAX, "has cut over to MODE %s",
                 policy_mode_name(m->planned.policy.mode));
    else if (r->phase == RESHARD_CLEANING)
        snprintf(text, STEP_TEXT_MAX, "has cut over to %u new shard%s", n, n == 1 ? "" : "s");
    else if (r->staging == before->staging)
        return false;
    else if (r->attempt > 1)
        snprintf(text, STEP_TEXT_MAX, "has restarted with attempt %u, because %s", r->attempt,
                 reshard_failure_text(r->failure));
    else if (r->kind == RESHARD_ADOPT)
        snprintf(text, STEP_TEXT_MAX, "has started: it adopts keys from 'default'");
    else if (meta_reshard_changes_mode(m))
        snprintf(text, STEP_TEXT_MAX, "has started: from MODE %s to MODE %s",
                 policy_mode_name(r->source_mode), policy_mode_name(m->planned.policy.mode));
    else
        snprintf(text, STEP_TEXT_MAX, "has started: from %u to %u shard%s", r->sources.n, n,
                 n == 1 ? "" : "s");
    return true;
}

void reshard_log_phase_change(struct server *s, const struct meta_reshard *before)
{
    const struct meta_reshard *r = &s->meta.reshard;
    const struct meta_text *name = &s->meta.planned.name;
    char text[STEP_TEXT_MAX];

    if (r->phase == RESHARD_SEALING && r->round != before->round)
        server_log(s, LOG_INFO,
                   "resharding of keyspace '%s' holds requests for the cutover (round %llu)",
                   name->at, (unsigned long long)r->round);
    if (!describe_reshard_step(&s->meta, before, text)) return;
    const bool has_failed = r->failure != RESHARD_FAILURE_NONE &&
                            r->failure != RESHARD_FAILURE_CANCELLED &&
                            (r->cancelled || r->phase == RESHARD_COPYING);
    server_log(s, has_failed ? LOG_WARNING : LOG_INFO, "resharding of keyspace '%s' %s", name->at,
               text);
    event_log_add(s, has_failed ? CLUSTER_EVENT_RESHARD_FAILED : CLUSTER_EVENT_RESHARD,
                  (struct bytes){NULL, 0}, meta_text_bytes(name),
                  "The resharding of keyspace %s %s", name->at, text);
}

void reshard_log_awaited_server(struct server *s, struct server_id awaited)
{
    const char *name = s->meta.planned.name.at, *server = meta_server_name(&s->meta, awaited);

    server_log(s, LOG_WARNING,
               "resharding of keyspace '%s' is waiting for server '%s', which may have writes "
               "that no other server has",
               name, server);
    event_log_add(s, CLUSTER_EVENT_RESHARD, bytes_of_str(server), bytes_of_str(name),
                  "The resharding of keyspace %s is waiting for server %s", name, server);
}

/* ---- KEYSPACE INFO ---- */

/* Appends the fields about the resharding of the keyspace with this name, and returns their
 * number. An ADOPT also shows in `default`. The cause of a cancellation stays until the
 * next resharding begins. */
static uint32_t append_reshard_fields(struct server *s, struct bytes name, struct viewer viewer,
                                      struct reply *reply)
{
    const struct meta_reshard *r = &s->meta.reshard;
    const struct meta_keyspace *k = meta_reshard_adopting_keyspace(&s->meta, name);
    const struct reshard_progress progress = reshard_get_progress(s);

    if (k == NULL) k = meta_keyspace_by_name(&s->meta, name);
    if (k == NULL || (k->id != r->keyspace && k->id != r->source) ||
        (r->phase == RESHARD_IDLE && !r->cancelled))
        return 0;
    reply_map_field_str(reply, "reshard_keyspace", s->meta.planned.name.at);
    if (!r->cancelled) {
        reply_map_field_str(reply, "reshard_phase", reshard_phase_name(r->phase));
        reply_map_field_uint(reply, "reshard_shards", r->destinations.n);
        reply_map_field_uint(reply, "reshard_progress", progress.percent);
        reply_map_field_uint(reply, "reshard_lag_bytes", progress.lag_bytes);
        reply_map_field_uint(reply, "reshard_attempt", r->attempt);
    }
    const bool shows_mode = !r->cancelled && meta_reshard_changes_mode(&s->meta);
    const bool is_waiting = !r->cancelled && progress.awaited.v != 0;
    if (shows_mode)
        reply_map_field_str(reply, "reshard_mode", policy_mode_name(s->meta.planned.policy.mode));
    if (is_waiting)
        reply_map_field_str(reply, "reshard_waiting_for",
                            meta_server_name(&s->meta, progress.awaited));
    reply_map_field_str(reply, "reshard_last_failure", reshard_failure_text(r->failure));
    const bool shows_key = viewer.level >= SEES_NAMES && r->failed_key.len > 0;
    if (shows_key) {
        reply_map_field_bytes(reply, "reshard_failed_key", failed_key_for(&r->failed_key, viewer));
    }
    return (r->cancelled ? 2u : 7u) + shows_mode + is_waiting + shows_key;
}

void keyspace_info_reply(struct server *s, struct bytes name, uint32_t more_pairs,
                         struct viewer viewer, struct reply *reply)
{
    const struct bytes args[] = {BYTES_OF("KEYSPACE"), BYTES_OF("INFO"), name};
    struct buf elements = buf_new(s->mem);
    /* The elements of this reply are the same in RESP2 and RESP3. */
    struct reply inner = {&elements, 2};
    int64_t n;

    meta_eval_keyspace_command(&s->meta, NULL, args, 3, NULL, &inner);
    more_pairs += append_reshard_fields(s, name, viewer, &inner);
    struct cursor in = cursor_of(buf_bytes(&elements));
    if (reply_read_header(&in, '*', &n))
        reply_map(reply, (uint64_t)n / 2 + more_pairs);
    else
        in = cursor_of(buf_bytes(&elements));
    buf_put(reply->out, in.at, cursor_remaining(&in));
    buf_free(&elements);
}
