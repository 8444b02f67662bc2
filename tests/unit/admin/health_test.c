/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how admin/health/health.c derives the health of a keyspace from the reports of its servers.
 * Most cases are rows of the table `health_cases`. */
#include "admin/health/health.h"

#include <stdlib.h>
#include <string.h>

#include "../meta/meta_world.h"
#include "admin/admin.h"
#include "admin/health/headline.h"
#include "admin/member.h"
#include "server/module_states.h"
#include "unit.h"

enum { SERVERS_MAX = 6, GROUPS_MAX = 3 };

struct fixture {
    struct meta_world world;
    struct server s;
    struct module_states modules;
    struct gather gather;
    struct gather_part parts[SERVERS_MAX];
    struct report_row rows[SERVERS_MAX][GROUPS_MAX];
};

/* Builds the servers' reports from `roles`, which has one letter per server. The first letter is
 * for the server that the client queried. A letter gives the role of that server's replica in every
 * shard:
 *
 *   L leader      S MODE multi replica    n no replica
 *   F follower    A MODE paxos replica    . server is unreachable
 *   C candidate
 *
 * D, X and Y are like F, S and A, but these replicas report the text `problem`. A leader also
 * reports `problem`. */
static void set_reports(struct fixture *r, const char *roles, const char *problem)
{
    const uint32_t n = (uint32_t)strlen(roles);
    const char *leader_at = strchr(roles, 'L');
    const uint32_t leader = leader_at == NULL ? 0 : (uint32_t)(leader_at - roles) + 1;

    assert_int_equal(n, r->world.meta.n_servers);
    r->gather = (struct gather){.keyspace = REPORT_ALL, .parts = r->parts, .n_parts = n};
    for (uint32_t i = 0; i < n; i++) {
        const char c = roles[i];
        const bool has_problem = c == 'D' || c == 'X' || c == 'Y';
        r->parts[i] = (struct gather_part){.server = {i + 1},
                                           .state = c == '.' ? PART_TIMED_OUT : PART_RECEIVED,
                                           .rows = r->rows[i],
                                           .n_rows = c == '.' || c == 'n' ? 0 : GROUPS_MAX};
        for (uint32_t g = 0; g < GROUPS_MAX; g++)
            r->rows[i][g] = (struct report_row){
                .group = {g},
                .applied = {1},
                .role = c == 'L'               ? REPORT_LEADER
                        : c == 'C'             ? REPORT_CANDIDATE
                        : c == 'S' || c == 'X' ? REPORT_SITE
                        : c == 'A' || c == 'Y' ? REPORT_ACCEPTOR
                                               : REPORT_FOLLOWER,
                .leader = {leader},
                .term = {7},
                .problem = c == 'L' || has_problem ? bytes_of_str(problem) : BYTES_OF("")};
    }
}

static struct fixture *fixture_new(uint32_t servers, const char *create)
{
    struct fixture *r = calloc(1, sizeof *r);

    assert_non_null(r);
    meta_world_init(&r->world, "");
    for (uint32_t i = 1; i < servers; i++)
        meta_world_join(&r->world, "");
    meta_world_plan(&r->world);
    if (create != NULL) {
        meta_world_set_feature_level(&r->world, META_FEATURE_MULTI);
        assert_string_not_equal(meta_world_command(&r->world, create), "");
        meta_world_plan(&r->world);
    }
    r->s.mem = &r->world.mem;
    module_states_attach(&r->modules, &r->s, NULL);
    r->s.identity.server.v = 1;
    memcpy(r->s.identity.name, "n1", 3);
    r->s.config.advertise_peer = BYTES_OF("h1:16379");
    return r;
}

static struct health health_of(struct fixture *r, const char *name)
{
    struct health found = {.keyspace = NULL};
    bool known = false;

    r->s.meta = r->world.meta;
    struct health_list l = health_of_all_keyspaces(&r->s, &r->gather);
    assert_int_equal(l.n, r->s.meta.n_keyspaces + 1);
    for (uint32_t i = 0; i < l.n; i++) {
        const struct meta_keyspace *k = l.items[i].keyspace;
        if (i > 0) assert_true(l.items[i - 1].row.level >= l.items[i].row.level);
        if (strcmp(k == NULL ? "(meta)" : k->name.at, name) != 0) continue;
        found = l.items[i];
        known = true;
    }
    health_list_free(&r->s, &l);
    assert_true(known);
    return found;
}

static void fixture_free(struct fixture *r)
{
    meta_world_free(&r->world);
    free(r);
}

static const struct health_case {
    /* Command that creates keyspace k, or NULL to test keyspace `default`. */
    const char *create;
    const char *roles, *problem;
    enum health_level level;
    bool readable, writable;
    int32_t failures_left, failures_max;
    /* Expected substrings of the reason and of the advice. "" matches any text. */
    const char *reason, *advice;
} health_cases[] = {
#define PRIMARY "KEYSPACE CREATE k MODE primary "
#define MULTI "KEYSPACE CREATE k MODE multi"
#define PAXOS "KEYSPACE CREATE k MODE paxos"
    {NULL, "LFF", "", HEALTH_OK, true, true, 1, 1, "", ""},
    {NULL, "LF.", "", HEALTH_AT_RISK, true, true, 0, 1, "1 of 3 replicas is unreachable (n3)",
     "restart n3"},
    {NULL, "C..", "", HEALTH_UNWRITABLE, false, false, 0, 1,
     "n1 (the server queried) cannot reach the other 2 servers: it is partitioned",
     "--server h2:6379"},
    {NULL, "CFF", "", HEALTH_UNWRITABLE, false, false, 0, 1, "none is the leader", "seconds"},
    {NULL, "LFD", "its log is damaged", HEALTH_UNWRITABLE, true, false, 0, 1, "its log is damaged",
     "log of that server"},
    {NULL, "FLFFF", "", HEALTH_OK, true, true, 1, 1, "", ""},
    {NULL, "L", "", HEALTH_AT_RISK, true, true, 0, 0, "only one server", "--join h1:16379"},
    {NULL, "LF", "", HEALTH_AT_RISK, true, true, 0, 0, "two servers, and only n1 votes",
     "start a third"},
    {NULL, ".F", "", HEALTH_UNWRITABLE, false, false, 0, 0,
     "n1, the only server that can accept writes", "sennit recover"},
    {"KEYSPACE CREATE k MODE raft READ any", "F..", "", HEALTH_UNWRITABLE, true, false, 0, 1,
     "is partitioned", "query another server"},
    {"KEYSPACE CREATE k MODE raft READ any MAXLAG 1000", "F..", "", HEALTH_UNWRITABLE, false, false,
     0, 1, "is partitioned", ""},
    {"KEYSPACE CREATE k MODE raft REPLICAS 5", "LFF..", "", HEALTH_AT_RISK, true, true, 0, 2,
     "2 of 5 replicas are unreachable (n4, n5)", "start n4, n5"},
    {"KEYSPACE CREATE k MODE raft REPLICAS 5", "LFFF.", "", HEALTH_OK, true, true, 1, 2,
     "1 of 5 replicas is unreachable (n5)", "start n5"},
    {"KEYSPACE CREATE k MODE raft REPLICAS 5", "CF...", "", HEALTH_UNWRITABLE, false, false, 0, 2,
     "3 of 5 replicas are unreachable (n3, n4, n5)", "start n3, n4, n5"},
    {PRIMARY "ACK 1", "LFF", "", HEALTH_OK, true, true, 1, 1, "", ""},
    {PRIMARY "ACK 2", "LFF", "", HEALTH_AT_RISK, true, true, 0, 0, "ACK option requires all 3",
     "alter k ACK 1"},
    {PRIMARY "ACK all", "LFF", "", HEALTH_AT_RISK, true, true, 0, 0, "ACK option requires all 3",
     "alter k ACK 1"},
    {PRIMARY "ACK 2", "LF.", "fewer followers answer than ACK asks for", HEALTH_UNWRITABLE, true,
     false, 0, 0, "fewer followers answer than ACK asks for; 1 of 3 replicas is unreachable (n3)",
     "start or add servers"},
    /* Like the previous case, but the leader runs version 0.1.0, which does not report
     * the missing followers itself. */
    {PRIMARY "ACK 2", "LF.", "", HEALTH_UNWRITABLE, true, false, 0, 0, "fewer followers",
     "start or add servers"},
    {PRIMARY "ACK 1", "LF.", "", HEALTH_AT_RISK, true, true, 0, 1, "(n3)", "start n3"},
    {PRIMARY "ACK async", "LF.", "", HEALTH_AT_RISK, true, true, 0, 1, "(n3)", "start n3"},
    /* With ACK 1 and 5 replicas, a commit needs 2 replicas and an election needs 4
     * votes. */
    {PRIMARY "ACK 1 REPLICAS 5", "LFFFF", "", HEALTH_OK, true, true, 1, 1, "", ""},
    {PRIMARY "ACK 1 REPLICAS 5", "LF...", "", HEALTH_AT_RISK, true, true, 0, 1, "3 of 5", ""},
    {PRIMARY "FAILOVER manual", "LFF", "", HEALTH_AT_RISK, true, true, 0, 0, "FAILOVER manual",
     "failover k --force"},
    {NULL, "LFF", "its disk has no room; writes are refused", HEALTH_UNWRITABLE, true, false, 0, 1,
     "its disk has no room", "free some space"},
    {NULL, "LFF", "the memory bound is reached; writes are refused", HEALTH_UNWRITABLE, true, false,
     0, 1, "memory bound", "--memory"},
    {NULL, "D", "its log is damaged, and no other server can repair it", HEALTH_UNWRITABLE, false,
     false, 0, 0, "its log is damaged", "sennit recover"},
    /* MODE multi accepts writes as long as any one replica does. */
    {MULTI, "SSS", "", HEALTH_OK, true, true, 2, 2, "", ""},
    {MULTI, "SS.", "", HEALTH_OK, true, true, 1, 2, "is unreachable (n3)", "start n3"},
    {MULTI, "S..", "", HEALTH_AT_RISK, true, true, 0, 2, "2 of 3 replicas", "start n2, n3"},
    {MULTI, "SSX", "its disk has no room; writes are refused", HEALTH_OK, true, true, 1, 2,
     "(n3): its disk has no room", "disk"},
    {MULTI, "XXX", "its disk has no room; writes are refused", HEALTH_UNWRITABLE, true, false, 0, 2,
     "n1 reports: its disk has no room", "free some space"},
    {MULTI " REPLICAS 1", "SSS", "", HEALTH_AT_RISK, true, true, 0, 0, "can accept writes",
     "alter k REPLICAS 3"},
    {MULTI, "SS", "", HEALTH_OK, true, true, 1, 1, "", ""},
    {MULTI, "S", "", HEALTH_AT_RISK, true, true, 0, 0, "only one server", "two more"},
    /* MODE paxos needs any majority of the replicas. */
    {PAXOS, "AAA", "", HEALTH_OK, true, true, 1, 1, "", ""},
    {PAXOS, "AA.", "", HEALTH_AT_RISK, true, true, 0, 1, "1 of 3 replicas is unreachable (n3)",
     "start n3"},
    {PAXOS, "A..", "", HEALTH_UNWRITABLE, false, false, 0, 1, "cannot reach the other 2",
     "query another server"},
    {PAXOS " REPLICAS 5", "AAAA.", "", HEALTH_OK, true, true, 1, 2, "(n5)", "start n5"},
    {PAXOS " REPLICAS 5", "AA...", "", HEALTH_UNWRITABLE, false, false, 0, 2,
     "3 of 5 replicas are unreachable (n3, n4, n5)", "as soon as 3 replicas"},
    {PAXOS, "AAY", "its disk has no room; writes are refused", HEALTH_AT_RISK, true, true, 0, 1,
     "(n3): its disk has no room", "disk"},
    /* Replicas with full disks can still agree on existing values, so reads work. */
    {PAXOS, "AYY", "its disk has no room; writes are refused", HEALTH_UNWRITABLE, true, false, 0, 1,
     "(n2, n3): its disk has no room", "disk"},
    {PAXOS, "AA", "", HEALTH_AT_RISK, true, true, 0, 0, "two servers, and only n1 votes",
     "start a third"},
    {PAXOS, "A", "", HEALTH_AT_RISK, true, true, 0, 0, "only one server", "two more"},
};

static void keyspace_health_follows_server_reports(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof health_cases / sizeof health_cases[0]; i++) {
        const struct health_case *c = &health_cases[i];
        struct fixture *r = fixture_new((uint32_t)strlen(c->roles), c->create);
        set_reports(r, c->roles, c->problem);
        const struct health h = health_of(r, c->create == NULL ? "default" : "k");
        print_message("%s %s: %d %d %d, %d of %d: %s; %s\n", c->roles,
                      c->create == NULL ? "" : c->create, h.row.level, h.row.readable,
                      h.row.writable, h.row.failures_left, h.row.failures_max, h.reason, h.advice);
        assert_int_equal(h.row.level, c->level);
        assert_int_equal(h.row.readable, c->readable);
        assert_int_equal(h.row.writable, c->writable);
        assert_int_equal(h.row.failures_left, c->failures_left);
        assert_int_equal(h.row.failures_max, c->failures_max);
        assert_non_null(strstr(h.reason, c->reason));
        assert_non_null(strstr(h.advice, c->advice));
        if (c->level == HEALTH_OK && c->reason[0] == 0) assert_string_equal(h.reason, "");
        fixture_free(r);
    }
}

static void keyspace_being_created_is_only_at_risk(void **state)
{
    (void)state;
    struct fixture *r = fixture_new(3, NULL);

    r->world.manual_completion = true;
    meta_world_command(&r->world, "KEYSPACE CREATE k MODE raft");
    set_reports(r, "LFF", "");
    struct health h = health_of(r, "k");
    assert_int_equal(h.row.level, HEALTH_AT_RISK);
    assert_false(h.row.writable);
    assert_int_equal(h.row.failures_left, -1);
    assert_non_null(strstr(h.reason, "created"));
    assert_int_equal(health_of(r, "(meta)").row.level, HEALTH_OK);

    /* An unreachable replica is worse than a keyspace that is being created, so `default`
     * is listed before k. */
    set_reports(r, "LF.", "");
    struct health_list l = health_of_all_keyspaces(&r->s, &r->gather);
    assert_int_equal(l.n, 3);
    assert_string_equal(l.items[0].keyspace->name.at, "default");
    assert_string_equal(l.items[2].keyspace->name.at, "k");
    health_list_free(&r->s, &l);
    fixture_free(r);
}

static void health_sentence_names_keyspace(void **state)
{
    (void)state;
    struct fixture *r = fixture_new(5, "KEYSPACE CREATE k MODE raft");
    struct buf text = buf_new(&r->world.mem);

    set_reports(r, "LFFFF", "");
    struct health h = health_of(r, "k");
    health_append_sentence(&h, (struct wall_time){0}, &text);
    buf_put_u8(&text, 0);
    assert_string_equal((const char *)text.at,
                        "k can be written, and can tolerate 1 server failure");
    set_reports(r, "CF...", "");
    h = health_of(r, "(meta)");
    text.len = 0;
    health_append_sentence(&h, (struct wall_time){0}, &text);
    buf_put_u8(&text, 0);
    assert_string_equal((const char *)text.at, "Cluster metadata cannot be changed: 3 of "
                                               "5 replicas are unreachable (n3, n4, n5)");
    buf_free(&text);
    fixture_free(r);
}

static void health_sentence_includes_outage_start(void **state)
{
    (void)state;
    struct fixture *r = fixture_new(5, NULL);
    struct buf text = buf_new(&r->world.mem);

    set_reports(r, "LFFFF", "its disk has no room; writes are refused");
    struct health h = health_of(r, "default");
    h.row.since.ms = INT64_C(1835406179000);
    health_append_sentence(&h, (struct wall_time){h.row.since.ms + 3600000}, &text);
    health_append_sentence(&h, (struct wall_time){h.row.since.ms + 86400000}, &text);
    buf_put_u8(&text, 0);
    assert_non_null(strstr((const char *)text.at, "have failed since 03:02 UTC, but reads"));
    assert_non_null(strstr((const char *)text.at, "have failed since 2028-02-29 03:02 UTC"));
    buf_free(&text);
    fixture_free(r);
}

static void unreachable_replicas_are_counted_with_the_learners(void **state)
{
    (void)state;
    struct fixture *r = fixture_new(5, "KEYSPACE CREATE k MODE raft REPLICAS 3 LEARNERS 2");
    const struct meta_shard *shard = meta_keyspace_shard_at(
        &r->world.meta, meta_keyspace_by_name(&r->world.meta, BYTES_OF("k"))->id, 0);

    set_reports(r, "FFFFF", "");
    for (uint32_t i = 0; i < shard->n_voters; i++)
        r->parts[shard->voters[i].v - 1].state = PART_LOST;
    const struct health h = health_of(r, "k");
    assert_non_null(strstr(h.reason, "3 of 5 replicas are unreachable"));
    assert_non_null(strstr(h.reason, "including all 3 voters"));
    fixture_free(r);
}

static void advice_follows_the_reported_problem(void **state)
{
    (void)state;
    struct fixture *r = fixture_new(3, "KEYSPACE CREATE k MODE paxos");

    set_reports(r, "YYY", "its disk has no free space; writes are refused");
    assert_non_null(strstr(health_of(r, "k").advice, "free some space"));
    fixture_free(r);
}

static void headline_names_cause_and_keyspaces(void **state)
{
    /* `regions` has one letter for each server, or is empty. */
    static const struct {
        const char *roles, *regions, *problem, *headline;
    } cases[] = {
        {"LFF", "", "", ""},
        {"LF.", "", "", "server n3 is unreachable: default and k cannot tolerate another failure"},
        {"LF.", "aab", "", "region b is down: default and k cannot tolerate another failure"},
        {"LF.", "abb", "",
         "server n3 is unreachable: default and k cannot tolerate another failure"},
        {"C..", "abc", "",
         "regions b and c are unreachable from n1: reads and writes to default and k fail"},
        {"C..", "aab", "",
         "region b and server n2 are unreachable from n1: reads and writes to default and k fail"},
        {"CFF", "", "", "a shard has no leader: reads and writes to default and k fail"},
        {"LFF", "", "its disk has no room; writes are refused",
         "server n1 has a full disk: writes to default and k fail"},
        {"LF.", "", "the memory bound is reached; writes are refused",
         "server n1 is at its memory limit: writes to default and k fail"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct fixture *r = fixture_new(3, "KEYSPACE CREATE k MODE raft");
        struct buf text = buf_new(&r->world.mem);
        struct diagnosis_server servers[3];
        struct health_row rows[3];
        set_reports(r, cases[i].roles, cases[i].problem);
        for (uint32_t k = 0; k < 3; k++) {
            const bool has_region = cases[i].regions[0] != 0;
            rows[k] = health_of(r, (const char *[]){"default", "k", "(meta)"}[k]).row;
            servers[k] = (struct diagnosis_server){
                .name = bytes_of_str(r->world.meta.servers[k]->name.at),
                .region = {(const uint8_t *)cases[i].regions + (has_region ? k : 0), has_region},
                .is_reachable = cases[i].roles[k] != '.'};
        }
        const struct diagnosis d = {.queried = BYTES_OF("n1"),
                                    .servers = servers,
                                    .n_servers = 3,
                                    .rows = rows,
                                    .n_keyspaces = 3};
        headline_append(&d, &text);
        buf_put_u8(&text, 0);
        assert_string_equal((const char *)text.at, cases[i].headline);
        buf_free(&text);
        fixture_free(r);
    }
}

static void restart_command_matches_launch_method(void **state)
{
    static const struct {
        const char *launch;
        enum gather_part_state state;
        const char *command;
    } cases[] = {
        {"systemd\nsennit@a.service\n", PART_TIMED_OUT,
         "ssh -t h3 'sudo systemctl restart sennit@a.service'"},
        {"systemd\nsennit.service\n", PART_BUSY, ""},
        {"docker\n0123456789ab\n", PART_LOST, "docker restart 0123456789ab"},
        {"kubernetes\nsennit-2\n", PART_LOST, "kubectl describe pod sennit-2"},
        {"command\n/sennit\n$(x)\n", PART_LOST, "ssh -t h3 'env /sennit '\\''$(x)'\\'''"},
        {"command\n/sennit\n", PART_TIMED_OUT, ""},
        {"command\n/sennit\n\x1b[2J\n", PART_LOST, ""},
        {"rm\n-rf\n", PART_LOST, ""},
    };
    struct fixture *r = fixture_new(3, NULL);
    struct buf text = buf_new(&r->world.mem);
    struct status_member n3 = {.profile = buf_new(&r->world.mem)};

    (void)state;
    r->s.admin->members = hmap_new(&r->world.mem);
    hmap_put(&r->s.admin->members, 3, &n3);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        text.len = n3.profile.len = 0;
        status_record_put(&n3.profile, &(struct status_record){
                                           .kind = STATUS_RECORD_PROFILE,
                                           .as.profile.launch = bytes_of_str(cases[i].launch)});
        set_reports(r, "LF.", "");
        r->parts[2].state = cases[i].state;
        const struct health h = health_of(r, "default");
        remedy_append_shell_command(&r->s, READER_CLI, &r->gather, h.keyspace, &h.remedy, &text);
        buf_put_u8(&text, 0);
        assert_string_equal((const char *)text.at, cases[i].command);
    }
    buf_free(&text);
    buf_free(&n3.profile);
    hmap_free(&r->s.admin->members);
    fixture_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keyspace_health_follows_server_reports),
        cmocka_unit_test(keyspace_being_created_is_only_at_risk),
        cmocka_unit_test(health_sentence_names_keyspace),
        cmocka_unit_test(health_sentence_includes_outage_start),
        cmocka_unit_test(unreachable_replicas_are_counted_with_the_learners),
        cmocka_unit_test(advice_follows_the_reported_problem),
        cmocka_unit_test(headline_names_cause_and_keyspaces),
        cmocka_unit_test(restart_command_matches_launch_method),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
