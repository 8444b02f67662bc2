/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the BACKUP command in admin/backup.c over a real store. All other modules are stubs. */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "admin/backup.h"
#include "admin/scrub.h"
#include "controller/reconcile/integrity.h"
#include "data/backup_format.h"
#include "mem_test_alloc.h"
#include "meta/reshard.h"
#include "route/request/reroute.h"
#include "route/request/task.h"
#include "server/module_states.h"
#include "shard/replica/relog.h"
#include "shard/reshard/reshard.h"
#include "store/disk/kv_memory.h"
#include "unit.h"

enum { CLIENTS = 10, TEXT_MAX = 200 };

struct fixture {
    struct mem mem;
    struct kv_memory *engine;
    struct store *store;
    struct server s;
    struct module_states modules;
    struct group_state gs;
    struct meta_keyspace keyspace;
    struct meta_shard shard;
    struct meta_server other_server;
    struct client_ctx clients[CLIENTS];
    struct pending_reply replies[CLIENTS];
    /* Number of pending replies that were freed after their client disconnected. */
    uint32_t n_freed;
    bool is_leader;
    struct term term;
    struct log_index last_index, applied_index;
    uint32_t n_checkpoint_requests;
    struct request *leader_check;
    char error[TEXT_MAX];
    struct server_id leader;
    struct log_index final_index; /* The final entry of a resharded shard, or 0. */
    bool has_fixed_export;        /* BACKUP FIX has opened an export of the shard. */
};

static struct fixture *fixture;

static struct fixture *fixture_new(void)
{
    struct fixture *r = calloc(1, sizeof *r);
    bool found;

    assert_non_null(r);
    r->mem = mem_for_test();
    r->engine = kv_memory_new(&r->mem);
    r->s.mem = &r->mem;
    module_states_attach(&r->modules, &r->s, &r->gs);
    r->s.config.kv = kv_memory_as_kv(r->engine);
    r->s.config.version = "1.2.3";
    r->s.identity.cluster.v = 0xabc;
    r->s.identity.server.v = 1;
    r->s.now.ns = 100 * NS_PER_SEC;
    r->s.wall.ms = 77;
    r->shard = (struct meta_shard){.group = {5}, .keyspace = 2, .slot_last = 99};
    r->keyspace.id = 2;
    memcpy(r->keyspace.name.at, "bank", 5);
    r->other_server.id.v = 2;
    memcpy(r->other_server.client_address.at, "there:6379", 11);
    const struct store_config config = {.group = {5}, .kv = r->s.config.kv, .mem = &r->mem};
    r->store = store_open(&config, &found);
    /* A non-NULL placeholder, which is never dereferenced. */
    r->gs.shard = (struct shard *)(void *)r;
    r->is_leader = true;
    r->term.v = 3;
    fixture = r;
    for (uint32_t i = 0; i < CLIENTS; i++) {
        r->clients[i].server = &r->s;
        r->clients[i].resp = 2;
        r->replies[i].bytes = buf_new(&r->mem);
    }
    return r;
}

static void fixture_free(struct fixture *r)
{
    tasks_free(&r->s);
    backups_free(&r->s);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        assert_null(r->clients[i].backup);
        buf_free(&r->replies[i].bytes);
    }
    store_free(r->store);
    kv_memory_free(r->engine);
    assert_int_equal(r->mem.used, 0);
    free(r);
    fixture = NULL;
}

static void put_key(struct fixture *r, const char *key, size_t len)
{
    uint8_t *value = calloc(1, len + 1);
    const struct effect e = {.kind = EFFECT_PUT,
                             .flags = EFFECT_CREATED,
                             .type = ITEM_STRING,
                             .key = bytes_of_str(key),
                             .value = {value, len}};

    r->last_index.v++;
    r->applied_index = r->last_index;
    store_apply(r->store, r->last_index, &e);
    free(value);
}

static void write_checkpoint(struct fixture *r)
{
    const struct store_base base = {r->applied_index, r->term, BYTES_OF("")};
    struct kv_job *job = store_checkpoint_job(r->store, &base);

    assert_non_null(job);
    assert_int_equal(kv_memory_run_job(r->engine, job, 0), 0);
    store_job_done(r->store, job, 0);
}

static void advance_ms(struct fixture *r, uint64_t ms)
{
    r->s.now.ns += ms * NS_PER_MS;
    tasks_on_iteration(&r->s);
    backups_on_iteration(&r->s);
}

/* Clears the recorded error, and returns the client that sends the next command. */
static struct client_ctx *next_sender(struct fixture *r, uint32_t i)
{
    r->error[0] = 0;
    return &r->clients[i];
}

static void send_begin(struct fixture *r, uint32_t i)
{
    backup_begin_command(&r->s, next_sender(r, i), BYTES_OF("5"));
}

/* Completes the linearizable read by which BACKUP BEGIN confirms leadership. `o` is
 * ERROR_NONE if a majority confirmed, or else the error. */
static void finish_leader_check(struct fixture *r, enum error_code o)
{
    struct request *q = r->leader_check;

    r->leader_check = NULL;
    task_on_request_result(&r->s, q, &(struct forward_reply){0}, o);
    tasks_on_iteration(&r->s);
    buf_free(&q->body);
    mem_free(&r->mem, q, sizeof *q);
}

static bool has_reply(const struct fixture *r, uint32_t i)
{
    return r->replies[i].state == PENDING_REPLY_READY;
}

static bool reply_starts_with(const struct fixture *r, uint32_t i, const char *text)
{
    const struct bytes b = buf_bytes(&r->replies[i].bytes);
    const size_t len = strlen(text);

    return b.len >= len && memcmp(b.at, text, len) == 0;
}

static void open_backup(struct fixture *r, uint32_t i)
{
    send_begin(r, i);
    finish_leader_check(r, ERROR_NONE);
    advance_ms(r, 0);
    assert_true(has_reply(r, i));
    assert_true(reply_starts_with(r, i, "*18\r\n"));
}

/* Sends BACKUP NEXT for client `i` and returns the length of the reply. Returns 0 for a
 * null reply or an error. */
static size_t send_next(struct fixture *r, uint32_t i)
{
    r->replies[i].bytes.len = 0;
    backup_next_command(&r->s, next_sender(r, i));
    if (r->error[0] != 0 || reply_starts_with(r, i, "$-1\r\n")) return 0;
    return r->replies[i].bytes.len;
}

/* ---- stubs for other modules ---- */

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    (void)s;
    return group.v == 5 ? &fixture->gs : NULL;
}

bool shard_awaits_loss_acceptance(const struct shard *s)
{
    (void)s;
    return false;
}

bool shard_is_ready_leader(const struct shard *s)
{
    (void)s;
    return fixture->is_leader;
}

struct term shard_term(const struct shard *s)
{
    (void)s;
    return fixture->term;
}

struct raft_info shard_raft_status(const struct shard *s)
{
    (void)s;
    return (struct raft_info){.term = fixture->term, .last = fixture->last_index};
}

enum mode_column shard_column(const struct shard *s)
{
    (void)s;
    return COLUMN_LOG;
}

bool shard_has_caught_up(struct shard *s, struct instant since)
{
    (void)s;
    (void)since;
    return false;
}

struct store *shard_store(struct shard *s)
{
    (void)s;
    return fixture->store;
}

struct log_index shard_applied_index(const struct shard *s)
{
    (void)s;
    return fixture->applied_index;
}

struct store_export *shard_open_export(struct shard *s)
{
    (void)s;
    if (fixture->final_index.v != 0) return NULL;
    return store_export_open(fixture->s.mem, fixture->s.config.kv, (struct group_id){5});
}

enum shard_service shard_service(const struct shard *s)
{
    (void)s;
    return SERVICE_LAST_RESORT;
}

void integrity_advance_checks(struct server *s, struct group_state *gs)
{
    (void)s, (void)gs;
}

struct log_index shard_reshard_final_index(struct shard *s)
{
    (void)s;
    return fixture->final_index;
}

bool shard_has_storage_job(const struct shard *s)
{
    (void)s;
    return false;
}

void shard_request_checkpoint(struct shard *s)
{
    (void)s;
    fixture->n_checkpoint_requests++;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    assert_ptr_equal(gs, &fixture->gs);
}

const struct meta_shard *meta_shard(const struct meta *m, struct group_id group)
{
    (void)m;
    return group.v == 5 ? &fixture->shard : NULL;
}

const struct meta_keyspace *meta_keyspace(const struct meta *m, uint32_t id)
{
    (void)m;
    return id == fixture->keyspace.id ? &fixture->keyspace : NULL;
}

const struct meta_server *meta_server(const struct meta *m, struct server_id id)
{
    (void)m;
    return id.v == 2 ? &fixture->other_server : NULL;
}

/* No resharding happens in these tests. */
bool meta_reshard_is_staged(const struct meta *m, const struct meta_shard *shard)
{
    (void)m, (void)shard;
    return false;
}

uint32_t meta_reshard_successor_keyspace(const struct meta *m, struct group_id old_group)
{
    (void)m, (void)old_group;
    return 0;
}

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

/* Stubs for admin/backup_hold.c. These tests never send BACKUP HOLD or BACKUP FIX. */
void backup_hold_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args)
{
    (void)s;
    (void)c;
    (void)args;
    (void)n_args;
    fail();
}

void backup_fix_command(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
    fail();
}

void backup_release_hold(struct server *s, struct backup *b)
{
    (void)s;
    b->hold_deadline.ns = 0;
    fixture->has_fixed_export = false;
}

struct backup_shard_export backup_take_fixed_export(struct backup *b, struct group_id group)
{
    (void)b;
    if (!fixture->has_fixed_export || group.v != 5)
        return (struct backup_shard_export){.reader = NULL};
    fixture->has_fixed_export = false;
    return (struct backup_shard_export){.reader = shard_open_export(NULL)};
}

void backup_hold_on_iteration(struct server *s, struct backup *b)
{
    (void)s;
    (void)b;
}

struct server_id admin_known_leader(const struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
    return fixture->leader;
}

void client_reply_error(struct server *s, struct client_ctx *c, const char *text)
{
    (void)s;
    (void)c;
    snprintf(fixture->error, sizeof fixture->error, "%s", text);
}

void client_reply_errorf(struct server *s, struct client_ctx *c, const char *format, ...)
{
    va_list args;

    (void)s;
    (void)c;
    va_start(args, format);
    vsnprintf(fixture->error, sizeof fixture->error, format, args);
    va_end(args);
}

void client_reply_error_code(struct server *s, struct client_ctx *c, enum error_code error)
{
    client_reply_error(s, c, error_by_code(error)->text);
}

void client_reply_simple(struct server *s, struct client_ctx *c, const char *text)
{
    (void)s;
    (void)c;
    assert_string_equal(text, "OK");
}

static uint32_t client_index(const struct client_ctx *c)
{
    return (uint32_t)(c - fixture->clients);
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    struct pending_reply *a = &fixture->replies[client_index(c)];

    a->state = PENDING_REPLY_FILLING;
    a->client_ctx = c;
    a->bytes.len = 0;
    return a;
}

struct reply immediate_reply_begin(struct client_ctx *c)
{
    return (struct reply){&fixture->replies[client_index(c)].bytes, c->resp};
}

void immediate_reply_end(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    (void)s;
    assert_int_equal(a->state, PENDING_REPLY_FILLING);
    a->state = PENDING_REPLY_READY;
}

void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error)
{
    struct reply reply = {&a->bytes, 2};

    reply_error(&reply, error_by_code(error)->text);
    if (a->client_ctx != NULL)
        pending_reply_mark_ready(s, a);
    else
        fixture->n_freed++;
}

void pending_reply_free(struct server *s, struct pending_reply *a)
{
    (void)s;
    assert_null(a->client_ctx);
    fixture->n_freed++;
}

void request_discover_leader(struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
}

struct request *request_new_leader_check(struct server *s, struct group_id group)
{
    struct request *q = mem_alloc_zeroed(s->mem, sizeof *q);

    q->group = group;
    q->body = buf_new(s->mem);
    return q;
}

void request_submit(struct server *s, struct request *q)
{
    (void)s;
    assert_null(fixture->leader_check);
    fixture->leader_check = q;
}

void client_record_uncertain_write(struct client_ctx *c)
{
    (void)c;
}

void client_schedule_parse(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
}

void scrub_report_corrupt_record(struct server *s, struct bytes engine_key)
{
    (void)s;
    (void)engine_key;
    fail();
}

void server_log(struct server *s, enum server_log_level level, const char *format, ...)
{
    (void)s;
    (void)level;
    (void)format;
}

void backup_time_record_success(struct server *s)
{
    (void)s;
}

/* ---- tests ---- */

/* A backup must contain every entry that was in the log at BACKUP BEGIN, and a majority
 * must confirm that the server was the leader at that time. */
static void backup_waits_for_majority_then_complete_checkpoint(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    put_key(r, "a", 10);
    write_checkpoint(r);
    put_key(r, "b", 10);
    r->last_index.v++; /* This entry is not committed yet. */
    send_begin(r, 0);
    assert_true(r->clients[0].awaits_command);
    advance_ms(r, 1000);
    assert_false(has_reply(r, 0));
    finish_leader_check(r, ERROR_NONE);
    advance_ms(r, 0);
    assert_int_equal(r->n_checkpoint_requests, 0);
    write_checkpoint(r); /* This checkpoint lacks the uncommitted entry. */
    advance_ms(r, 1000);
    assert_false(has_reply(r, 0));
    r->last_index.v--;
    put_key(r, "c", 10); /* The uncommitted entry now commits. */
    advance_ms(r, 1000);
    assert_int_equal(r->n_checkpoint_requests, 1);
    assert_false(has_reply(r, 0));
    write_checkpoint(r);
    advance_ms(r, 10);
    assert_true(has_reply(r, 0));
    assert_false(r->clients[0].awaits_command);
    assert_true(reply_starts_with(r, 0, "*18\r\n$7\r\ncluster\r\n$16\r\n0000000000000abc\r\n"));

    assert_true(send_next(r, 0) > 0);
    const struct bytes reply = buf_bytes(&r->replies[0].bytes);
    const uint8_t *start = (const uint8_t *)memchr(reply.at, '\n', reply.len) + 1;
    struct backup_reader reader = {0};
    struct backup_record record;
    size_t used = 0;
    struct bytes in = {start, reply.len - (size_t)(start - reply.at) - 2};
    while (in.len > 0) {
        assert_int_equal(backup_read_record(&reader, in, &record, &used), BACKUP_OK);
        in = (struct bytes){in.at + used, in.len - used};
    }
    assert_true(reader.has_trailer);
    assert_int_equal(reader.n_keys, 3);
    assert_int_equal(send_next(r, 0), 0);
    assert_string_equal(r->error, "");
    assert_int_equal(send_next(r, 0), 0);
    assert_true(strstr(r->error, "no backup in progress") != NULL);
    fixture_free(r);
}

static void non_leader_replies_moved_or_noleader(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    r->is_leader = false;
    send_begin(r, 0);
    assert_true(memcmp(r->error, "NOLEADER", 8) == 0);
    r->leader.v = 2;
    send_begin(r, 0);
    assert_string_equal(r->error, "MOVED 0 there:6379");
    backup_begin_command(&r->s, next_sender(r, 0), BYTES_OF("6"));
    assert_true(strstr(r->error, "no such shard") != NULL);
    backup_begin_command(&r->s, next_sender(r, 0), BYTES_OF("0"));
    assert_true(strstr(r->error, "no such shard") != NULL);
    assert_int_equal(r->s.n_backups, 0);
    fixture_free(r);
}

static void backup_fails_if_leadership_is_lost(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    put_key(r, "a", 10);
    send_begin(r, 0); /* No majority confirms the leadership. */
    finish_leader_check(r, ERROR_NOQUORUM);
    assert_true(reply_starts_with(r, 0, "-NOQUORUM"));
    /* The server is re-elected, so there may have been another leader in between. */
    send_begin(r, 0);
    r->term.v++;
    finish_leader_check(r, ERROR_NONE);
    assert_true(reply_starts_with(r, 0, "-NOLEADER"));
    send_begin(r, 0);
    finish_leader_check(r, ERROR_NONE);
    r->gs.withheld = true;
    advance_ms(r, 0);
    assert_true(reply_starts_with(r, 0, "-NOLEADER"));
    r->gs.withheld = false;
    send_begin(r, 0); /* The requested checkpoint is never written. */
    finish_leader_check(r, ERROR_NONE);
    for (int i = 0; i < 59; i++)
        advance_ms(r, 1000);
    assert_false(has_reply(r, 0));
    advance_ms(r, 1000);
    assert_true(reply_starts_with(r, 0, "-NOQUORUM"));
    assert_false(r->clients[0].awaits_command);
    fixture_free(r);
}

/* `sennit backup` starts again after TRYAGAIN, and gives up after ERR. */
static void backup_of_resharded_shard_replies_tryagain(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    put_key(r, "a", 10);
    send_begin(r, 0);
    finish_leader_check(r, ERROR_NONE);
    r->final_index = r->last_index;
    write_checkpoint(r);
    advance_ms(r, 0);
    assert_true(reply_starts_with(r, 0, "-TRYAGAIN a resharding has replaced the shard"));
    assert_int_equal(r->s.n_backups, 0);
    fixture_free(r);
}

/* A stalled backup must be aborted, because its open reader prevents the storage engine
 * from reusing old pages. */
static void stalled_or_slow_backup_is_aborted(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();
    const uint32_t pieces = 100;

    for (uint32_t i = 0; i < pieces; i++) {
        char key[16];
        snprintf(key, sizeof key, "key%u", i);
        put_key(r, key, 1 << 20);
    }
    write_checkpoint(r);
    open_backup(r, 0);
    open_backup(r, 1);
    open_backup(r, 2);
    for (uint32_t i = 0; i < 59; i++) {
        advance_ms(r, 1000);
        assert_true(send_next(r, 0) > 0); /* Client 0 reads about 1 MB per second. */
        /* Client 1 reads only every 20 seconds. */
        if (i % 20 == 0) assert_true(send_next(r, 1) > 0);
    }
    advance_ms(r, 2000); /* Client 2 has now been idle for over a minute. */
    assert_true(send_next(r, 0) > 0);
    assert_true(send_next(r, 1) > 0);
    assert_int_equal(send_next(r, 2), 0);
    assert_true(strstr(r->error, "backup aborted") != NULL);
    for (uint32_t i = 0; i < 10; i++) {
        advance_ms(r, 1000);
        assert_true(send_next(r, 0) > 0);
    }
    assert_int_equal(send_next(r, 1), 0);
    assert_true(strstr(r->error, "backup aborted") != NULL);
    open_backup(r, 1); /* After the abort, the client may start a new backup. */
    assert_true(send_next(r, 1) > 0);
    fixture_free(r);
}

/* After BACKUP FIX, a client may spend a long time reading from other servers. The client
 * keeps its export on this server open by repeating BACKUP FIX. */
static void repeated_backup_fix_keeps_export_open(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    put_key(r, "a", 10);
    write_checkpoint(r);
    for (uint32_t i = 0; i < 2; i++) {
        struct backup *b = backup_new(&r->s, &r->clients[i]);
        b->held_shards = mem_alloc_zeroed(r->s.mem, sizeof *b->held_shards);
        b->n_held_shards = b->held_shards_cap = 1;
        b->last_used_at = r->s.now;
    }
    for (int i = 0; i < 5; i++) {
        advance_ms(r, 50000);
        r->clients[0].backup->last_used_at = r->s.now; /* Simulate a repeated BACKUP FIX. */
    }
    send_begin(r, 1);
    assert_true(strstr(r->error, "backup aborted") != NULL);
    r->has_fixed_export = true;
    send_begin(r, 0);
    advance_ms(r, 1000);
    assert_true(send_next(r, 0) > 0);

    r->has_fixed_export = true; /* The export is still open, but its keyspace has been dropped. */
    r->keyspace.id = 0;
    send_begin(r, 0);
    assert_true(strstr(r->error, "no such shard") != NULL);
    fixture_free(r);
}

static void concurrent_backups_are_limited(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    put_key(r, "a", 10);
    write_checkpoint(r);
    for (uint32_t i = 0; i < 8; i++)
        open_backup(r, i);
    send_begin(r, 8);
    assert_true(memcmp(r->error, "FULL", 4) == 0);
    backup_end_command(&r->s, next_sender(r, 3));
    open_backup(r, 8);
    /* A new backup replaces the connection's previous one, so the limit is not
     * exceeded. */
    send_begin(r, 8);
    assert_string_equal(r->error, "");
    finish_leader_check(r, ERROR_NONE);
    fixture_free(r);
}

/* Disconnects a client at each stage of a backup. A pending reply that has lost its
 * client must be freed exactly once. */
static void disconnect_ends_backup_at_every_stage(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    put_key(r, "a", 10);
    send_begin(r, 0);
    r->replies[0].client_ctx = NULL;
    backup_end(&r->s, &r->clients[0]);
    /* The unfinished leadership check still owns the pending reply. */
    assert_int_equal(r->n_freed, 0);
    finish_leader_check(r, ERROR_NONE);
    assert_int_equal(r->n_freed, 1);

    send_begin(r, 1);
    finish_leader_check(r, ERROR_NONE);
    r->replies[1].client_ctx = NULL;
    backup_end(&r->s, &r->clients[1]);
    advance_ms(r, 0);
    assert_int_equal(r->n_freed, 2);

    write_checkpoint(r);
    open_backup(r, 2);
    backup_end(&r->s, &r->clients[2]);
    backup_end(&r->s, &r->clients[2]);
    assert_int_equal(r->n_freed, 2);
    assert_int_equal(r->s.n_backups, 0);
    fixture_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(backup_waits_for_majority_then_complete_checkpoint),
        cmocka_unit_test(non_leader_replies_moved_or_noleader),
        cmocka_unit_test(backup_fails_if_leadership_is_lost),
        cmocka_unit_test(backup_of_resharded_shard_replies_tryagain),
        cmocka_unit_test(stalled_or_slow_backup_is_aborted),
        cmocka_unit_test(repeated_backup_fix_keeps_export_open),
        cmocka_unit_test(concurrent_backups_are_limited),
        cmocka_unit_test(disconnect_ends_backup_at_every_stage),
    };
    return cmocka_run_group_tests_name("backup", tests, NULL, NULL);
}
