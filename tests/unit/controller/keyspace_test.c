/* SPDX-License-Identifier: Apache-2.0 */
/* Tests when controller/reconcile/keyspace.c replies to a client that waits for a KEYSPACE ALTER to
 * take effect. */
#include "controller/promotion.h"
#include "controller/reconcile/warnings.h"
#include "controller/reshard/control.h"
#include "controller/reshard/move_check.h"
#include "mem_test_alloc.h"
#include "route/request/authorize.h"
#include "route/request/reroute.h"
#include "route/stats/report.h"
#include "server/module_states.h"
#include "unit.h"

/* ---- stubs for other modules ---- */

static struct mem mem;
static struct pending_reply alter_reply;
static struct request *submitted;
/* Index of the last meta shard entry that this server has applied. */
static uint64_t meta_applied_index;
static bool is_reply_ready;

struct request *request_new_for_meta_leader(struct server *s, uint8_t resp,
                                            const struct bytes *args, uint32_t n_args)
{
    (void)resp;
    (void)args;
    (void)n_args;
    submitted = mem_alloc_zeroed(s->mem, sizeof *submitted);
    return submitted;
}

struct request *request_new_meta_command(struct server *s, uint8_t resp,
                                         const struct meta_command *command)
{
    (void)command;
    return request_new_for_meta_leader(s, resp, NULL, 0);
}

void request_submit(struct server *s, struct request *r)
{
    (void)s;
    assert_ptr_equal(r, submitted);
}

struct log_index controller_meta_applied_index(const struct server *s)
{
    (void)s;
    return (struct log_index){meta_applied_index};
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    alter_reply = (struct pending_reply){.client_ctx = c, .bytes = buf_new(&mem)};
    is_reply_ready = false;
    return &alter_reply;
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    (void)s;
    assert_ptr_equal(a, &alter_reply);
    is_reply_ready = true;
}

void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error)
{
    (void)error;
    pending_reply_mark_ready(s, a);
}

void pending_reply_free(struct server *s, struct pending_reply *a)
{
    (void)s;
    (void)a;
}

static struct gather_part parts[2] = {{.state = PART_RECEIVED}, {.state = PART_RECEIVED}};
static struct gather gather = {.parts = parts, .n_parts = 2};
/* The other server's report on its replica of the meta shard. */
static struct report_row peer_report;

struct gather *gather_start(struct server *s, enum report_kind kind, uint32_t keyspace)
{
    (void)s;
    assert_int_equal(kind, REPORT_GET_REPLICAS);
    assert_int_equal(keyspace, 0);
    assert_int_equal(gather.n_refs, 0);
    gather.n_refs = 1;
    return &gather;
}

bool gather_is_complete(struct server *s, const struct gather *g)
{
    (void)s;
    return g->n_refs > 0;
}

void gather_release(struct server *s, struct gather *g)
{
    (void)s;
    g->n_refs = 0;
}

const struct report_row *gather_find_row(const struct gather_part *part, struct group_id group)
{
    assert_ptr_equal(part, &parts[1]);
    assert_int_equal(group.v, META_GROUP);
    return &peer_report;
}

void client_record_uncertain_write(struct client_ctx *c)
{
    (void)c;
}

void client_reply_error_code(struct server *s, struct client_ctx *c, enum error_code code)
{
    (void)s;
    (void)c;
    fail_msg("unexpected error %d", code);
}

void client_schedule_parse(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
}

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

/* No command of these tests promotes a mirror. */
bool promotion_check_begin(struct server *s, struct promotion_check *c, uint8_t resp,
                           const struct bytes *args, uint32_t n_args)
{
    (void)s, (void)c, (void)resp, (void)args, (void)n_args;
    return false;
}

bool promotion_check_step(struct server *s, struct promotion_check *c, struct task *t)
{
    (void)s, (void)c, (void)t;
    fail();
    return true;
}

void promotion_check_free(struct server *s, struct promotion_check *c)
{
    (void)s, (void)c;
}

/* No command of these tests starts a resharding, so none is checked. */
struct move_check *move_check_begin(struct server *s, const struct bytes *args, uint32_t n_args,
                                    bool is_preview)
{
    (void)s, (void)args, (void)n_args, (void)is_preview;
    return NULL;
}

bool move_check_step(struct server *s, struct move_check *c, const struct client_ctx *client)
{
    (void)s, (void)c, (void)client;
    fail();
    return true;
}

bool move_check_reply_if_refused(const struct move_check *c, struct reply *reply)
{
    (void)c, (void)reply;
    fail();
    return true;
}

void move_check_append_warnings(const struct move_check *c, struct buf *out)
{
    (void)c, (void)out;
    fail();
}

struct request *move_check_new_request(struct server *s, const struct move_check *c, uint8_t resp)
{
    (void)s, (void)c, (void)resp;
    fail();
    return NULL;
}

void move_check_free(struct server *s, struct move_check *c)
{
    (void)s, (void)c;
    fail();
}

const char *reshard_format_cause(const struct meta_reshard *r, struct viewer viewer,
                                 char text[RESHARD_CAUSE_TEXT_MAX])
{
    (void)r, (void)viewer, (void)text;
    fail();
    return "";
}

/* No command of these tests has side effects. */
bool warnings_handle_dry_run(struct server *s, struct client_ctx *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args)
{
    (void)s, (void)c, (void)command, (void)args, (void)n_args;
    return false;
}

void warning_check_begin(struct server *s, struct warning_check *c, const struct bytes *args,
                         uint32_t n_args)
{
    (void)s, (void)c, (void)args, (void)n_args;
}

bool warning_check_is_ready(struct server *s, struct warning_check *c)
{
    (void)s, (void)c;
    return true;
}

void warning_check_log(struct server *s, struct warning_check *c)
{
    (void)s, (void)c;
}

void warning_check_free(struct server *s, struct warning_check *c)
{
    (void)s, (void)c;
}

/* ---- tests ---- */

static const struct command alter = {.id = COMMAND_KEYSPACE_ALTER};

static void apply(struct server *s, struct buf *effects)
{
    struct cursor in = cursor_of(buf_bytes(effects));
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        assert_true(meta_apply(&s->meta, &e));
    buf_free(effects);
}

/* Returns a server whose cluster metadata has only keyspace `default`, with no change in
 * progress. */
static struct server *new_test_server(void)
{
    static const struct meta_server founder = {.name = {1, "a"}};
    static struct server s;
    static struct module_states modules;
    struct buf effects = buf_new(&mem);

    mem = mem_for_test();
    s = (struct server){.mem = &mem, .now = {NS_PER_SEC}};
    module_states_attach(&modules, &s, NULL);
    s.config.limits.request_timeout_ns = 5 * NS_PER_SEC;
    meta_init(&s.meta, &mem, META_FEATURE_LEVEL_MAX);
    meta_create_cluster(&(struct meta_change){&effects}, (struct cluster_id){7},
                        META_FEATURE_LEVEL_MAX, 0, &founder, EVICT_NONE);
    apply(&s, &effects);
    assert_true(
        meta_mark_shard_settled(&s.meta, (struct group_id){1}, 0, &(struct meta_change){&effects}));
    apply(&s, &effects);
    return &s;
}

static void free_test_server(struct server *s)
{
    buf_free(&alter_reply.bytes);
    meta_free(&s->meta);
    assert_int_equal(gather.n_refs, 0);
    assert_int_equal(mem.used, 0);
}

/* Sends a KEYSPACE ALTER, and simulates the meta leader's reply that the change began
 * with meta shard entry 5. */
static void begin_keyspace_alter(struct server *s, struct client_ctx *c)
{
    const struct forward_reply reply = {.bytes = BYTES_OF(":1\r\n")};

    keyspace_run_change_command(s, c, &alter, NULL, 0);
    submitted->replica_wait.meta_index.v = 5;
    task_on_request_result(s, submitted, &reply, ERROR_NONE);
    mem_free(s->mem, submitted, sizeof *submitted);
}

/* The meta leader may reply and then fail before this server has received the new
 * metadata entry. The client's reply must wait for that entry, because the older metadata
 * shows the previous options with no change in progress. */
static void alter_reply_waits_for_local_metadata_to_catch_up(void **state)
{
    (void)state;
    for (int times_out = 0; times_out < 2; times_out++) {
        struct server *s = new_test_server();
        struct client_ctx c = {.resp = 2};
        begin_keyspace_alter(s, &c);
        meta_applied_index = 4;
        peer_report.applied.v = 5;
        tasks_on_iteration(s);
        assert_false(is_reply_ready);
        if (times_out)
            s->now.ns = 60 * NS_PER_SEC;
        else
            meta_applied_index = 5;
        tasks_on_iteration(s);
        assert_true(is_reply_ready);
        assert_memory_equal(alter_reply.bytes.at, times_out ? "-UNCERTAIN" : "+OK",
                            times_out ? 10 : 3);
        free_test_server(s);
    }
}

/* Each server takes the READ option from its own replica of the cluster metadata. So
 * ALTER waits until the other servers have applied the change, but for at most one
 * second. */
static void alter_waits_at_most_one_second_for_other_servers(void **state)
{
    (void)state;
    for (int times_out = 0; times_out < 2; times_out++) {
        struct server *s = new_test_server();
        struct client_ctx c = {.resp = 2};
        begin_keyspace_alter(s, &c);
        meta_applied_index = 7;
        peer_report.applied.v = 6;
        for (int i = 0; i < 9; i++) {
            tasks_on_iteration(s);
            assert_false(is_reply_ready);
            s->now.ns += 100 * NS_PER_MS;
        }
        if (times_out)
            s->now.ns += 100 * NS_PER_MS;
        else
            peer_report.applied.v = 7;
        tasks_on_iteration(s);
        assert_true(is_reply_ready);
        assert_memory_equal(alter_reply.bytes.at, "+OK", 3);
        free_test_server(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(alter_reply_waits_for_local_metadata_to_catch_up),
        cmocka_unit_test(alter_waits_at_most_one_second_for_other_servers),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
