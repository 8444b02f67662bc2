/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the steps of the check before a resharding. See move_check.h. */
#include "controller/reshard/move_check.h"

#include "controller/reshard/data_check.h"
#include "controller/reshard/size_limit.h"
#include "controller/reshard/space.h"
#include "meta/commands/keyspace_command.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "route/request/task.h"

struct move_check {
    enum { STEP_KEYS = 1, STEP_DISKS, STEP_LIMIT, STEP_ENDED } step;
    struct meta_text name;
    struct policy from, to;   /* Without their scripts. */
    struct data_check *data;  /* NULL if the keys need no search. */
    struct space_check *plan; /* NULL if the metadata refuses the command. */
    struct gather *reports;   /* NULL until STEP_LIMIT, or if no limit can be exceeded. */
    struct size_limit_query query;
    bool is_size_known;
    struct move move;
    struct admission admission;
};

static void begin_key_search(struct server *s, struct move_check *c, bool resolves_siblings)
{
    uint32_t wanted = suitability_possible_obstacles(&c->from, &c->to, resolves_siblings);
    const bool becomes_multi = policy_has_capability(&c->to, CAPABILITY_MERGES_WRITES) &&
                               !policy_has_capability(&c->from, CAPABILITY_MERGES_WRITES);

    c->is_size_known = s->meta.cluster.feature_level >= META_FEATURE_ADMISSION &&
                       (becomes_multi || size_limit_may_be_exceeded(s, &c->query));
    if (c->is_size_known) wanted |= suitability_size_request(&c->to);
    if (wanted != 0)
        c->data = data_check_begin(s, c->query.source, wanted,
                                   c->query.adopts ? meta_text_bytes(&c->name) : BYTES_OF(""));
}

struct move_check *move_check_begin(struct server *s, const struct bytes *args, uint32_t n_args,
                                    bool is_preview)
{
    const bool adopts = bytes_equal_nocase(args[1], "create");
    const struct meta_keyspace *source = adopts ? meta_keyspace(&s->meta, KEYSPACE_DEFAULT)
                                                : meta_keyspace_by_name(&s->meta, args[2]);
    struct policy to;

    if (source == NULL) return NULL;
    if (!keyspace_command_parse_policy(&s->meta, args, n_args, &to)) return NULL;
    struct space_check *plan = space_check_begin(s, args, n_args);
    if (plan == NULL && !(is_preview && reshard_is_needed(&source->policy, &to))) return NULL;

    struct move_check *c = mem_alloc(s->mem, sizeof *c);
    *c = (struct move_check){
        .step = STEP_KEYS,
        .from = source->policy,
        .to = to,
        .plan = plan,
        .query = {source->id, adopts, &c->from, &c->to, plan, 0},
        .move = {.kind = MOVE_RESHARD, .keyspace = c->name.at, .from = &c->from, .to = &c->to},
        .admission = admission_new(s->mem),
    };
    meta_text_set(&c->name, args[2]);
    begin_key_search(s, c, keyspace_command_siblings(args, n_args) != RESHARD_SIBLINGS_REFUSE);
    c->from.script = c->to.script = (struct bytes){NULL, 0};
    return c;
}

static void search_keys(struct server *s, struct move_check *c, const struct client_ctx *client)
{
    const enum data_check_result result = c->data == NULL ? DATA_CHECK_COMPLETE
                                                          : data_check_step(s, c->data, client);

    if (result == DATA_CHECK_PENDING) return;
    c->step = result == DATA_CHECK_COMPLETE ? STEP_DISKS : STEP_ENDED;
    if (c->data == NULL) return;
    c->move.obstacles = data_check_obstacles(c->data);
    c->query.estimated_bytes = data_check_estimated_bytes(c->data);
    if (result == DATA_CHECK_COMPLETE) return;
    c->admission.code = "NOLEADER";
    buf_putf(&c->admission.refusal,
             "no replica of shard %u can check the keys of keyspace '%s'; nothing was changed; see "
             "sennit status",
             data_check_current_shard(c->data).v, c->name.at);
}

bool move_check_step(struct server *s, struct move_check *c, const struct client_ctx *client)
{
    if (c->step == STEP_KEYS) search_keys(s, c, client);
    if (c->step == STEP_DISKS &&
        (c->plan == NULL || space_check_step(s, c->plan, c->query.estimated_bytes))) {
        c->step = STEP_LIMIT;
        if (c->plan != NULL && size_limit_may_be_exceeded(s, &c->query))
            c->reports = size_limit_request_reports(s);
    }
    if (c->step == STEP_LIMIT && (c->reports == NULL || gather_is_complete(s, c->reports))) {
        c->step = STEP_ENDED;
        if (c->plan != NULL) c->move.disk = space_check_small_disk(s, c->plan);
        if (c->reports != NULL) c->move.size = size_limit_describe(s, c->reports, &c->query);
        if (!c->is_size_known) c->move.size.accuracy = SIZE_UNKNOWN;
        if (!admission_check(&c->move, &c->admission)) c->admission.warnings.len = 0;
    }
    return c->step == STEP_ENDED;
}

void move_check_free(struct server *s, struct move_check *c)
{
    if (c->data != NULL) data_check_free(s, c->data);
    if (c->plan != NULL) space_check_free(s, c->plan);
    if (c->reports != NULL) gather_release(s, c->reports);
    admission_free(&c->admission);
    mem_free(s->mem, c, sizeof *c);
}

bool move_check_reply_if_refused(const struct move_check *c, struct reply *reply)
{
    const struct admission *a = &c->admission;

    if (a->code == NULL) return false;
    reply_errorf(reply, "%s %.*s", a->code, BYTES_ARGS(a->refusal));
    return true;
}

void move_check_append_warnings(const struct move_check *c, struct buf *out)
{
    buf_put(out, c->admission.warnings.at, c->admission.warnings.len);
}

const struct obstacle_summary *move_check_obstacles(const struct move_check *c)
{
    return c->move.obstacles;
}

struct request *move_check_new_request(struct server *s, const struct move_check *c, uint8_t resp)
{
    return space_check_new_request(s, c->plan, resp);
}
