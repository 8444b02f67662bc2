/* SPDX-License-Identifier: Apache-2.0 */
/* Searches the keys before a resharding. See data_check.h. */
#include "controller/reshard/data_check.h"

#include "base/minmax.h"
#include "base/utf8.h"
#include "controller/controller.h"
#include "route/request/authorize.h"
#include "route/request/task.h"
#include "route/stats/report.h"
#include "wire/status_record.h"

enum {
    REPLY_WAIT_MS = 1000,
    RETRY_MS = 20,
    EXAMPLE_TEXT_MAX = 48,
    /* A step sends more examples than a reply shows, because the client may not see all keys. */
    STEP_EXAMPLES_MAX = 4 * OBSTACLE_EXAMPLES_MAX,
};

struct data_check {
    uint64_t id; /* Changes with each request, so that a late reply is ignored. */
    uint32_t source_keyspace, n_checked;
    struct status_data_check search; /* Its group is that of source number `n_checked`. */
    struct server_id server;         /* The server that did the last step, or 0. */
    uint32_t n_tries;
    bool awaits_reply;
    struct buf reply; /* The records of a reply that data_check_step() has not read yet. */
    struct instant retry_at, fails_at;
    struct obstacle_summary summaries[OBSTACLE_END];
    uint64_t estimated_bytes;
    struct data_check *next;
};

/* ---- on a replica's server ---- */

struct step_findings {
    struct buf *out;
    uint64_t n_examples[OBSTACLE_END], n_others[OBSTACLE_END];
};

static void put_obstacle(struct buf *out, uint32_t kind, uint64_t count, struct bytes example)
{
    status_record_put(out, &(struct status_record){.kind = STATUS_RECORD_OBSTACLE,
                                                   .as.obstacle = {kind, count, example}});
}

/* An example is a whole key, because the client's permissions may depend on any part of it. */
static void on_obstacle_found(void *ctx, enum obstacle kind, struct bytes key)
{
    struct step_findings *f = ctx;

    if (key.len > STATUS_TEXT_MAX || f->n_examples[kind]++ >= STEP_EXAMPLES_MAX)
        f->n_others[kind]++;
    else
        put_obstacle(f->out, kind, 1, key);
}

/* Does one step of the search if this server can, and appends the records of the reply. */
static void run_search_step(struct server *s, struct status_data_check step, struct buf *out)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){(uint32_t)step.group});
    struct shard *replica = group_state_replica(gs);
    struct step_findings findings = {.out = out};
    struct suitability_search search = {.wanted = (uint32_t)step.wanted,
                                        .prefix = step.prefix,
                                        .now = s->wall,
                                        .position = step.position,
                                        .rank = step.rank,
                                        .found = on_obstacle_found,
                                        .ctx = &findings};

    step.is_done = step.group != META_GROUP && replica != NULL && shard_is_ready_leader(replica) &&
                   suitability_search_step(replica, &search);
    step.position = search.position;
    step.rank = search.rank;
    for (enum obstacle kind = 1; kind < OBSTACLE_END; kind++)
        if (findings.n_others[kind] > 0)
            put_obstacle(out, kind, findings.n_others[kind], BYTES_OF(""));
    if (step.wanted >> SUITABILITY_SIZE != 0)
        put_obstacle(out, SUITABILITY_SIZE, search.estimated_bytes, BYTES_OF(""));
    status_record_put(
        out, &(struct status_record){.kind = STATUS_RECORD_DATA_CHECK, .as.data_check = step});
}

void data_check_handle_message(struct server *s, struct server_id from, const struct report *r)
{
    struct data_check *c = s->controller->data_checks;
    struct cursor in = cursor_of(r->records);
    struct buf out = buf_new(s->mem);
    struct status_record record;

    if (!status_record_find(&in, STATUS_RECORD_DATA_CHECK, &record)) return;
    if (r->kind == REPORT_CHECK_DATA) {
        run_search_step(s, record.as.data_check, &out);
        (void)report_send(
            s, from,
            &(struct report){.kind = REPORT_DATA_CHECKED, .id = r->id, .records = buf_bytes(&out)},
            NULL);
        buf_free(&out);
        return;
    }
    while (c != NULL && c->id != r->id)
        c = c->next;
    if (c != NULL && c->reply.len == 0) buf_put(&c->reply, r->records.at, r->records.len);
}

/* ---- on the client's server ---- */

struct data_check *data_check_begin(struct server *s, uint32_t keyspace, uint32_t wanted,
                                    struct bytes prefix)
{
    struct data_check *c = mem_alloc_zeroed(s->mem, sizeof *c);

    c->source_keyspace = keyspace;
    c->search.wanted = wanted;
    c->search.prefix = prefix;
    c->reply = buf_new(s->mem);
    for (enum obstacle kind = 1; kind < OBSTACLE_END; kind++)
        c->summaries[kind].examples = buf_new(s->mem);
    c->next = s->controller->data_checks;
    s->controller->data_checks = c;
    return c;
}

void data_check_free(struct server *s, struct data_check *c)
{
    struct data_check **at = &s->controller->data_checks;

    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
    for (enum obstacle kind = 1; kind < OBSTACLE_END; kind++)
        buf_free(&c->summaries[kind].examples);
    buf_free(&c->reply);
    mem_free(s->mem, c, sizeof *c);
}

static void add_obstacle(struct data_check *c, const struct client_ctx *client,
                         struct status_obstacle found)
{
    char text[EXAMPLE_TEXT_MAX + sizeof "..."];

    if (found.kind == SUITABILITY_SIZE)
        c->estimated_bytes = min_u64(c->estimated_bytes + found.count, INT64_MAX);
    if (found.kind == 0 || found.kind >= OBSTACLE_END) return;
    struct obstacle_summary *sum = &c->summaries[found.kind];
    sum->count = min_u64(sum->count + found.count, INT64_MAX);
    if (found.example.len == 0 || sum->n_examples == OBSTACLE_EXAMPLES_MAX || client == NULL ||
        !client_may_see_key(client, COMMAND_NONE, found.example, EXPOSES_NAME))
        return;
    const size_t len = utf8_escape(&found.example, text, EXAMPLE_TEXT_MAX);
    memcpy(text + len, "...", sizeof "...");
    buf_put_blob(&sum->examples,
                 (struct bytes){(const uint8_t *)text, found.example.len > 0 ? len + 3 : len});
    sum->n_examples++;
}

/* Adds the findings in c->reply. Returns false if the server could not do the step. */
static bool read_reply(struct data_check *c, const struct client_ctx *client)
{
    struct cursor in = cursor_of(buf_bytes(&c->reply));
    struct status_record record;

    if (!status_record_find(&in, STATUS_RECORD_DATA_CHECK, &record) ||
        record.as.data_check.is_done == 0)
        return false;
    c->search.position = record.as.data_check.position;
    c->search.rank = record.as.data_check.rank;
    in = cursor_of(buf_bytes(&c->reply));
    while (status_record_find(&in, STATUS_RECORD_OBSTACLE, &record))
        add_obstacle(c, client, record.as.obstacle);
    return true;
}

static struct server_id choose_server(const struct server *s, const struct data_check *c,
                                      const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    const struct shard *replica = group_state_replica(gs);

    if (c->server.v != 0) return c->server;
    if (c->n_tries % 2 == 0 && replica != NULL && shard_leader(replica).v != 0)
        return shard_leader(replica);
    return shard->voters[c->n_tries / 2 % shard->n_voters];
}

static void request_step(struct server *s, struct data_check *c, const struct meta_shard *shard)
{
    struct buf records = buf_new(s->mem);

    c->server = choose_server(s, c, shard);
    c->id = prng_next(&s->prng);
    c->awaits_reply = true;
    c->retry_at = s->now;
    if (c->server.v == s->identity.server.v) {
        run_search_step(s, c->search, &c->reply);
        return;
    }
    status_record_put(&records, &(struct status_record){.kind = STATUS_RECORD_DATA_CHECK,
                                                        .as.data_check = c->search});
    const struct report request = {
        .kind = REPORT_CHECK_DATA, .id = c->id, .records = buf_bytes(&records)};
    if (controller_is_server_alive(s, c->server) && report_send(s, c->server, &request, NULL))
        c->retry_at.ns += server_timeout_ns(s, REPLY_WAIT_MS, 4);
    buf_free(&records);
}

/* Handles the reply to the last request, or the lack of a reply. */
static void finish_request(struct server *s, struct data_check *c, const struct client_ctx *client)
{
    const bool is_done = read_reply(c, client);

    c->reply.len = c->id = 0;
    c->awaits_reply = false;
    c->retry_at.ns = s->now.ns + (is_done ? 0 : RETRY_MS * NS_PER_MS);
    if (is_done) c->fails_at.ns = 0;
    if (!is_done) c->server.v = 0;
    c->n_tries += !is_done;
    c->n_checked += c->search.position == SUITABILITY_COMPLETE;
}

enum data_check_result data_check_step(struct server *s, struct data_check *c,
                                       const struct client_ctx *client)
{
    if (c->awaits_reply && (c->reply.len > 0 || s->now.ns >= c->retry_at.ns))
        finish_request(s, c, client);
    const struct meta_shard *shard = meta_keyspace_shard_at(&s->meta, c->source_keyspace,
                                                            c->n_checked);
    if (shard == NULL) return DATA_CHECK_COMPLETE;
    if (!c->awaits_reply && s->now.ns >= c->retry_at.ns) {
        if (c->search.group != shard->group.v) {
            c->search.group = shard->group.v;
            c->search.position = c->search.rank = c->server.v = c->n_tries = 0;
        }
        if (c->fails_at.ns == 0) c->fails_at.ns = s->now.ns + 2 * server_request_timeout_ns(s);
        if (s->now.ns >= c->fails_at.ns) return DATA_CHECK_UNAVAILABLE;
        request_step(s, c, shard);
    }
    task_schedule_wakeup(s, c->retry_at);
    return DATA_CHECK_PENDING;
}

/* ---- the result ---- */

const struct obstacle_summary *data_check_obstacles(const struct data_check *c)
{
    return c->summaries;
}

uint64_t data_check_estimated_bytes(const struct data_check *c)
{
    return c->estimated_bytes;
}

struct group_id data_check_current_shard(const struct data_check *c)
{
    return (struct group_id){(uint32_t)c->search.group};
}
