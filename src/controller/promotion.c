/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a mirror is complete before its promotion. See promotion.h. */
#include "controller/promotion.h"

#include "data/mirror_cursor.h"
#include "meta/reshard_change.h"
#include "route/request/cutover.h"
#include "route/request/request_wait.h"
#include "wire/report.h"

/* A command that the meta leader will refuse must not stop the mirror. */
static bool are_options_valid(struct server *s, const struct meta_keyspace *k,
                              const struct bytes *options, uint32_t n)
{
    struct policy policy = k->policy;
    struct buf error = buf_new(s->mem);
    const bool is_valid = policy_parse(&policy, false, options, n, &error);

    buf_free(&error);
    return is_valid;
}

/* A keyspace without a leader has its record in `default`. If `default` has no leader either, only
 * an import can have filled the keyspace, and there is no record to mark. */
static bool can_have_record(const struct meta *m, const struct meta_keyspace *k)
{
    const struct meta_keyspace *fallback = meta_keyspace_by_name(m, BYTES_OF("default"));

    return m->cluster.feature_level >= META_FEATURE_STANDBY &&
           (policy_has_capability(&k->policy, CAPABILITY_LEADER) ||
            policy_has_capability(&fallback->policy, CAPABILITY_LEADER));
}

bool promotion_check_begin(struct server *s, struct promotion_check *c, uint8_t resp,
                           const struct bytes *args, uint32_t n_args)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, args[2]);
    bool promotes = false;

    for (uint32_t i = 3; i + 1 < n_args; i += 2)
        promotes |= bytes_equal_nocase(args[i], "mirror") && bytes_equal_nocase(args[i + 1], "no");
    if (!promotes || k == NULL || k->state != KEYSPACE_ACTIVE || !k->policy.mirror) return false;
    *c = (struct promotion_check){.command = request_new_for_meta_leader(s, resp, args, n_args),
                                  .keyspace = k->id,
                                  .must_fence = can_have_record(&s->meta, k) &&
                                                are_options_valid(s, k, args + 3, n_args - 3)};
    return true;
}

/* Returns a request that marks the keyspace's record as promoted (M10 in
 * shard/mirror/mirror_record.h), or NULL if this server does not know the record's shard. */
static struct request *new_fence_request(struct server *s, const struct meta_keyspace *k)
{
    const bool has_leader = policy_has_capability(&k->policy, CAPABILITY_LEADER);
    const uint8_t database = meta_keyspace_database(
        &s->meta, has_leader ? k : meta_keyspace_by_name(&s->meta, BYTES_OF("default")));
    char name[MIRROR_RECORD_NAME_MAX];
    const struct bytes args[] = {BYTES_OF("MIRROR"), BYTES_OF("FENCE"),
                                 mirror_record_name(name, k->name.at, has_leader)};
    const struct meta_shard *shard = meta_shard_for_key(&s->meta, database, args[2]);

    if (shard == NULL) return NULL;
    const struct forward header = {.is_import = true,
                                   .database = database,
                                   .adoption_round = cutover_adoption_round(&s->meta)};
    return request_new_command(s, shard->group, header, args, 3);
}

static struct request *new_mirror_status_request(struct server *s, struct group_id group)
{
    /* The shard ignores the keyspace argument. */
    const struct bytes args[] = {BYTES_OF("MIRROR"), BYTES_OF("STATUS"), BYTES_OF("")};
    const struct forward header = {.adoption_round = cutover_adoption_round(&s->meta)};
    struct request *r = request_new_command(s, group, header, args, 3);
    r->reads_only = r->replica_read.needs_leader = true;
    return r;
}

/* Finds the field "state" in a shard's reply. Returns false if the reply is an error. */
static bool parse_mirror_state(struct bytes reply, struct bytes *state)
{
    struct cursor in = cursor_of(reply);
    struct bytes name;
    int64_t n;

    if (!reply_read_header(&in, '*', &n)) return false;
    while (reply_read_bulk(&in, &name)) {
        if (bytes_equal(name, BYTES_OF("state"))) return reply_read_bulk(&in, state);
        if (!reply_read_any(&in, &name)) break;
    }
    return false;
}

static bool submit_fence(struct server *s, struct promotion_check *c, struct task *t)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, c->keyspace);

    if (k == NULL) return task_fail(t, ERROR_NOKEYSPACE);
    /* The meta leader would refuse the command, after the fence has stopped the mirror. */
    if (meta_reject_if_resharding(&s->meta, k->id, &(struct reply){&t->reply->bytes, t->resp}))
        return true;
    struct request *r = new_fence_request(s, k);
    if (r == NULL) return task_fail(t, ERROR_NOLEADER);
    c->has_sent_fence = true;
    task_submit_request(s, t, r);
    return false;
}

bool promotion_check_step(struct server *s, struct promotion_check *c, struct task *t)
{
    struct bytes state = BYTES_OF("");

    if (c->n_queried > 0) {
        if (t->last_result.outcome != ERROR_NONE) return task_fail(t, t->last_result.outcome);
        if (c->has_sent_fence ? !bytes_start_with(t->last_result.bytes, "+")
                              : !parse_mirror_state(t->last_result.bytes, &state))
            return task_reply_with_last_result(t);
        if (bytes_equal(state, bytes_of_str(mirror_state_name(MIRROR_SNAPSHOT))))
            return task_fail(t, ERROR_MIRROR_PARTIAL);
    }
    const struct meta_shard *shard =
        c->has_sent_fence ? NULL : meta_keyspace_shard_at(&s->meta, c->keyspace, c->n_queried++);
    /* Such a replica may report an outdated state, so only the keyspace's record decides. */
    if (shard != NULL && meta_shard_is_leaderless(&s->meta, shard)) shard = NULL;
    if (shard == NULL && c->must_fence && !c->has_sent_fence) return submit_fence(s, c, t);
    struct request *r = shard != NULL ? new_mirror_status_request(s, shard->group) : c->command;
    if (shard == NULL) {
        c->command = NULL;
        r->created_at = s->now;
        r->deadline.ns = s->now.ns + server_request_timeout_ns(s);
    }
    task_submit_request(s, t, r);
    return false;
}

void promotion_check_free(struct server *s, struct promotion_check *c)
{
    if (c->command != NULL) request_free(s, c->command);
}
