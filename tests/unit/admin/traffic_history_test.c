/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the samples of /api/history on virtual time, with reports from two fake servers. */
#include <string.h>

#include "admin/status/status_state.h"
#include "mem_test_alloc.h"
#include "meta/record.h"
#include "unit.h"

#define assert_contains(text, part) assert_non_null(strstr(text, part))

enum { SERVERS = 2, KEYSPACE_ID = 7 };

static struct fixture {
    struct mem mem;
    struct server s;
    struct traffic_history history;
    struct buf document;
    struct meta_server servers[SERVERS], *server_list[SERVERS];
    struct meta_keyspace keyspace, *keyspace_list[1];
    uint64_t writes[SERVERS]; /* Each write takes 100 to 200 microseconds, and one log sync. */
    bool is_second_down;
} f;

/* ---- stubs ---- */

static void put_report(uint64_t writes, struct buf *out)
{
    status_record_put(out, &(struct status_record){
                               .kind = STATUS_RECORD_SERVER,
                               .as.server = {.keyspaces_end = UINT32_MAX, .wal_sync[2] = writes}});
    if (writes == 0) return;
    status_record_put(
        out, &(struct status_record){.kind = STATUS_RECORD_KEYSPACE,
                                     .as.keyspace = {.id = KEYSPACE_ID, .writes[2] = writes}});
}

void status_encode_server_stats(struct server *s, struct buf *out)
{
    (void)s;
    put_report(f.writes[0], out);
}

struct gather *gather_start(struct server *s, enum report_kind kind, uint32_t keyspace)
{
    struct gather *g = mem_alloc_zeroed(s->mem, sizeof *g);

    (void)kind;
    (void)keyspace;
    g->parts = mem_alloc_zeroed(s->mem, SERVERS * sizeof *g->parts);
    g->parts[0].records = g->parts[1].records = buf_new(s->mem);
    if (!f.is_second_down) put_report(f.writes[1], &g->parts[1].records);
    return g;
}

bool gather_is_complete(struct server *s, const struct gather *g)
{
    (void)s;
    (void)g;
    return true;
}

struct gather_part *gather_find_part(const struct gather *g, struct server_id id)
{
    return &g->parts[id.v - 1];
}

void gather_release(struct server *s, struct gather *g)
{
    buf_free(&g->parts[0].records);
    buf_free(&g->parts[1].records);
    mem_free(s->mem, g->parts, SERVERS * sizeof *g->parts);
    mem_free(s->mem, g, sizeof *g);
}

/* ---- tests ---- */

static void run_seconds(uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds; i++) {
        f.s.now.ns += 1000 * NS_PER_MS;
        f.s.wall.ms += 1000;
        traffic_history_tick(&f.s, &f.history);
    }
}

static const char *document(void)
{
    f.document.len = 0;
    traffic_history_write_json(&f.history, &f.document);
    buf_put_u8(&f.document, 0);
    return (const char *)f.document.at;
}

/* Sets the counters, lets one interval pass, and returns the newest sample's totals. */
static const char *totals_after(uint64_t first_writes, uint64_t second_writes)
{
    const char *last = NULL;

    f.writes[0] = first_writes;
    f.writes[1] = second_writes;
    run_seconds(30);
    for (const char *at = document(); (at = strstr(at, "\"cluster\"")) != NULL; at++)
        last = at;
    assert_non_null(last);
    return last;
}

static int setup(void **state)
{
    (void)state;
    memset(&f, 0, sizeof f);
    f.mem = mem_for_test();
    f.s.mem = &f.mem;
    f.s.config.advertise_http = BYTES_OF("localhost:8379");
    f.document = buf_new(&f.mem);
    for (uint32_t i = 0; i < SERVERS; i++) {
        f.servers[i].id.v = i + 1;
        meta_text_set(&f.servers[i].name, bytes_of_str(i == 0 ? "a" : "b"));
        f.server_list[i] = &f.servers[i];
    }
    f.keyspace.id = KEYSPACE_ID;
    meta_text_set(&f.keyspace.name, BYTES_OF("orders"));
    f.keyspace_list[0] = &f.keyspace;
    f.s.meta = (struct meta){.servers = f.server_list,
                             .n_servers = SERVERS,
                             .keyspaces = f.keyspace_list,
                             .n_keyspaces = 1};
    run_seconds(6); /* The first collection, which yields no sample. */
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    traffic_history_free(&f.s, &f.history);
    buf_free(&f.document);
    assert_int_equal(f.mem.used, 0);
    return 0;
}

static void a_sample_adds_up_the_servers(void **state)
{
    (void)state;
    assert_string_equal(document(), "{\"samples\":[]}\n");
    totals_after(30, 20);
    assert_string_equal(document(),
                        "{\"samples\":[{\"time_ms\":36000,\"duration_ms\":30000,\"servers\":["
                        "{\"name\":\"a\",\"sync_p99_us\":199},"
                        "{\"name\":\"b\",\"sync_p99_us\":199}],"
                        "\"keyspaces\":[{\"name\":\"orders\",\"requests\":50,\"p99_us\":199}],"
                        "\"cluster\":{\"requests\":50,\"errors\":0,\"read_p99_us\":null,"
                        "\"write_p99_us\":199}}]}\n");
}

static void a_missing_or_restarted_server_causes_no_spike(void **state)
{
    (void)state;
    assert_contains(totals_after(10, 5000), "\"requests\":5010,");
    f.is_second_down = true;
    assert_contains(totals_after(20, 6000), "\"requests\":10,");
    f.is_second_down = false;
    assert_contains(totals_after(30, 7000), "\"requests\":10,");
    assert_contains(totals_after(40, 7020), "\"requests\":30,");
    assert_contains(totals_after(50, 3), "\"requests\":10,");
    assert_contains(totals_after(60, 8), "\"requests\":15,");
}

static void only_the_last_hour_is_kept(void **state)
{
    (void)state;
    run_seconds(3600);
    assert_contains(document(), "[{\"time_ms\":36000,");
    run_seconds(3600);
    assert_contains(document(), "[{\"time_ms\":3636000,");
    const size_t used = f.mem.used;
    run_seconds(3600);
    assert_int_equal(f.mem.used, used);
}

static void a_server_without_an_http_port_collects_nothing(void **state)
{
    (void)state;
    f.s.config.advertise_http.len = 0;
    run_seconds(100);
    assert_string_equal(document(), "{\"samples\":[]}\n");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_sample_adds_up_the_servers),
        TEST(a_missing_or_restarted_server_causes_no_spike),
        TEST(only_the_last_hour_is_kept),
        TEST(a_server_without_an_http_port_collects_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
