/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that MODE multi obeys the laws of laws.h. Without arguments, the program runs the unit
 * tests, which include all pairs of commands. With arguments, it runs one search. */
#include <stdio.h>

#include "missing_samples.inc"
#include "shard/multi/laws/document_ttls.h"
#include "shard/multi/laws/search.h"
#include "unit.h"

static const char usage[] =
    "usage: unit_shard_multi_laws pairs|triples|sites|random|partial|examples [OPTION VALUE]...\n"
    "       unit_shard_multi_laws show RULE START A B    one history, written as in rows.def\n"
    "  --family NAME    string, counter, bitmap, hyperloglog, hash, set, zset, geo, list, stream,\n"
    "                   object, array, whole, types or flush\n"
    "  --rule NAME      crdt, lww, siblings or merge\n"
    "  --with TEXT      only histories with a command that contains TEXT; at most twice\n"
    "  --law N          only violations of this law\n"
    "  --row NAME       also print histories that need this exception of rows.def\n"
    "  --every N        about one in N histories\n"
    "  --print N|all    violations to print for each law, family and kind of place (default 2)\n"
    "  --chunks 1       store edited strings of any length in chunks\n"
    "  --level N        the feature level of the replicas\n"
    "  --seed N, --count N    for random and partial\n";

/* These histories are too long for the pairs and triples, and rare among the random ones. */
static void check_long_histories(struct search *s)
{
#define READ "XREADGROUP GROUP g ann STREAMS K >"
#define GROUP "XADD K 1-1 f a; XGROUP CREATE K g 0; " READ "; XADD K 2-1 f b"
    static const struct row histories[] = {
        {"new group", NULL, false, CONFLICT_CRDT, GROUP, READ,
         "XGROUP DESTROY K g; XGROUP CREATE K g 0",
         "stream 1-1=a 2-1=b last-id=2-1 group:g consumer:g.ann pending:g.2-1=ann unread:g.1-1 "
         "unread:g.2-1",
         "no"},
        {"no new pending entry", NULL, false, CONFLICT_CRDT, GROUP, READ "; XACK K g 2-1", "DEL K",
         "none", "no"},
        {"TTL of an earlier SET", NULL, false, CONFLICT_LWW, "SET K a", "SET K b",
         "EXPIRE K 2000; @1 SETBIT K 7 1; SETBIT K 6 1", "string c ttl=2000", "yes"},
        {"counters that existed together", NULL, false, CONFLICT_CRDT, "",
         "INCRBY K 100; EXPIRE K 1000", "INCR K; EXPIRE K 2000", "string 101 ttl=2000", "no"},
        {"TTL of the first of two creations", NULL, false, CONFLICT_CRDT, "", "APPEND K a; b",
         "APPEND K b; c; APPEND K c; @1 EXPIRE K 500", "string bc ttl=500", "yes"},
        {"TTL of the second of two creations", NULL, false, CONFLICT_CRDT, "", "@2 APPEND K b",
         "@1 APPEND K a; b; c; APPEND K c; @1 EXPIRE K 500", "string ac ttl=500", "yes"},
        {"TTL before a VDEL", NULL, false, CONFLICT_SIBLINGS, "SET K a", "APPEND K b",
         "EXPIRE K 500; VDEL K <context>", "string ab", "yes"},
        {"pop of a later increment", NULL, false, CONFLICT_CRDT, "INCR K", "INCR K",
         "GETDEL K; .; @1 GETDEL K", "none", "no"},
        {"increment of an expired string", NULL, false, CONFLICT_CRDT, "SET K 10 EX 1000", "INCR K",
         "~INCRBY K 100", "string 100", "no"},
        {"increment of an expired field", NULL, false, CONFLICT_CRDT,
         "HSET K a 10 b 1; HEXPIRE K 1000 FIELDS 1 a", "HINCRBY K a 1", "~HINCRBY K a 100",
         "hash a=101 b=1", "no"},
        {"new element of an expired set", NULL, false, CONFLICT_LWW, "SADD K a; EXPIRE K 1000",
         "SADD K b", "~SADD K c", "set b c", "no"},
        {"later SETRANGE", NULL, false, CONFLICT_CRDT, "SET K aaa", "APPEND K b", "SETRANGE K 1 r",
         "string ara", "yes"},
        {"consumer and DEL", NULL, false, CONFLICT_CRDT, GROUP, "DEL K",
         "XGROUP CREATECONSUMER K g cy", "none", "no"},
        {"acknowledged claim", NULL, false, CONFLICT_CRDT, GROUP,
         "XCLAIM K g bob 0 1-1; XACK K g 1-1", "XACKDEL K g IDS 1 1-1; @3 XGROUP DESTROY K g",
         "stream 2-1=b last-id=2-1", "no"},
        {"hidden counter", NULL, false, CONFLICT_CRDT, "HSET K c 1", "DEL K; INCR K", "HSET K c 1",
         "hash c=1", "yes"},
        {"two moves and a delete", NULL, false, CONFLICT_CRDT, "JSON.SET K $ {\"a\":[1,2,3]}",
         "JSON.SET K $.a [3,1,2]", "JSON.SET K $.a [3,1,2]; @3 JSON.DEL K $.a[2]",
         "{\"a\":[3,1,2]}", "$.a"},
        {"pops after a save", NULL, false, CONFLICT_CRDT, "JSON.SET K $ [1,2]",
         "JSON.SET K $ [1,2]; .; .; .; .; JSON.SET K $ [1,2]; JSON.ARRPOP K $", "JSON.ARRPOP K $",
         "[1]", "$[*]"},
        {"move after a save", NULL, false, CONFLICT_CRDT, "JSON.SET K $ {\"a\":[1,2,3]}",
         "JSON.SET K $.a [1,2,3]; .; .; .; .; JSON.SET K $.a [1,2,3]; JSON.SET K $.a [3,1,2]",
         "JSON.ARRTRIM K $.a 1 1", "{\"a\":[3,2]}", "$.a"},
        {"shared element", NULL, false, CONFLICT_CRDT, "JSON.SET K $ []", "@3 JSON.SET K $ [2,3]",
         "JSON.SET K $ [1,2]; a; JSON.ARRPOP K $; !", "[3,1] or [2,3,1]", "$"},
        {"later type", NULL, false, CONFLICT_CRDT, "", "JSON.SET K $ {\"m\":2,\"o\":{\"z\":3}}",
         "JSON.SET K $ {\"n\":1,\"o\":{}}; JSON.SET K $.o 5", "{\"m\":2,\"n\":1,\"o\":5}", "$.o.z"},
    };

    for (size_t i = 0; i < sizeof histories / sizeof *histories; i++)
        assert_true(search_example(s, &histories[i]));
}

static void pairs_obey_the_laws_and_every_exception_occurs(void **state)
{
    struct search s = {.n_printed_max = 1, .every = unit_is_quick() ? 40 : 1};
    uint32_t n_wrong = 0;
    (void)state;

    search_pairs(&s);
    search_random(&s, 1, unit_seeds(10000), false); /* Some exceptions need more commands. */
    check_long_histories(&s);
    for (uint32_t i = 0; i < N_ROWS; i++)
        n_wrong += !search_example(&s, &rows[i]);
    for (uint32_t i = 0; i < N_ROWS && !unit_is_quick(); i++) {
        if (rows[i].explains == NULL || s.n_row_uses[i] > 0) continue;
        printf("no history needs the exception %s: make it a plain row\n", rows[i].name);
        n_wrong++;
    }
    assert_int_equal(search_report(&s), 0);
    assert_int_equal(n_wrong, 0);
}

/* Law 6 does not apply, because CONFLICTS shows only the length of a string in chunks. */
static void strings_in_chunks_obey_the_laws(void **state)
{
    static const char *const names[] = {"string", "counter", "bitmap"};
    (void)state;

    chunks_all_strings = true;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        struct search s = {.family = names[i],
                           .laws = ~(1U << 6),
                           .n_printed_max = 1,
                           .every = unit_is_quick() ? 10 : 1};

        search_pairs(&s);
        assert_int_equal(search_report(&s), 0);
    }
    chunks_all_strings = false;
}

/* Runs short strings, and then strings in chunks, to which law 6 does not apply. */
static void a_deleted_string_stays_out_of_its_successor(void **state)
{
    static const struct {
        const char *start, *a, *b, *merged;
    } histories[] = {
        {"SETRANGE K 0 old", "SETRANGE K 0 O", "DEL K; SETRANGE K 0 n", "string n"},
        {"SETRANGE K 0 old", "DEL K; SETRANGE K 0 n", "SETRANGE K 1 L", "string oLd"},
        {"SETRANGE K 0 old", "SETRANGE K 0 O", "DEL K; c; @3 SETRANGE K 0 n; !", "string n"},
        {"SETRANGE K 0 old", "SETRANGE K 0 O", "SET K x; DEL K; SETRANGE K 0 n", "string n"},
        {"SETRANGE K 0 old", "DEL K; SETRANGE K 0 n", "DEL K; SETRANGE K 1 w", "string nw"},
        {"", "SETRANGE K 0 old; DEL K; SETRANGE K 0 n", "SETRANGE K 1 w", "string nw"},
        {"", "SETRANGE K 0 old; b; @3 SETRANGE K 0 O; DEL K; SETRANGE K 0 n", "SETRANGE K 1 w; !",
         "string nw"},
        {"", "@2 SETRANGE K 1 w; SETRANGE K 0 old; c; b; @3 SETRANGE K 0 O",
         "@1 DEL K; @1 SETRANGE K 0 n; !", "string n"},
        /* Both strings merge with a third one, which either replica 1 or 2 creates first. */
        {"", "@2 SETRANGE K 1 w; SETRANGE K 2 old; b; DEL K; SETRANGE K 0 n; c; a",
         "@3 SETRANGE K 3 L; @1 SETRANGE K 0 N; !", "string Nw"},
        {"", "SETRANGE K 1 w; @2 SETRANGE K 2 old; c; @2 DEL K; @2 SETRANGE K 0 n; b; a",
         "@3 SETRANGE K 3 L; SETRANGE K 0 N; !", "string Nw"},
        {"SETRANGE K 0 old; EXPIRE K 1000", "PERSIST K", "~SETRANGE K 3 n", "string oldn"},
    };
    (void)state;

    for (int in_chunks = 0; in_chunks < 2; in_chunks++) {
        struct search s = {.family = "bitmap",
                           .commands = {"DEL K", "SETBIT K 30"},
                           .laws = in_chunks ? ~(1U << 6) : 0,
                           .n_printed_max = 1,
                           .every = unit_is_quick() ? 40 : 3};

        chunks_all_strings = in_chunks;
        search_triples(&s);
        assert_int_equal(search_report(&s), 0);
        for (size_t i = 0; i < sizeof histories / sizeof *histories; i++)
            assert_true(
                search_example(&s, &(struct row){"successor", NULL, false, CONFLICT_CRDT,
                                                 histories[i].start, histories[i].a, histories[i].b,
                                                 histories[i].merged, "yes or no"}));
    }
    chunks_all_strings = false;
}

/* A deletes the document. Each history runs in every order in which the links can heal. */
static void saves_do_not_depend_on_the_heal_order(void **state)
{
#define SAVE(text) "JSON.SET K $ " text
#define V0 SAVE("{\"v\":0,\"l\":[]}")
#define V1 SAVE("{\"v\":1,\"l\":[]}")
#define V2 SAVE("{\"v\":2,\"l\":[]}")
    static const struct {
        const char *start, *a, *b, *merged;
    } histories[] = {
        {V0, "DEL K", V1 "; !", "{\"v\":1,\"l\":[]}"},
        {V0, "DEL K", V1 "; c; @3 DEL K; !", "none"},
        {V0, "DEL K", "@3 " V1 "; c; " V2 "; !", "{\"v\":2,\"l\":[]}"},
        {V0, "DEL K", V1 "; c; @3 JSON.SET K $.v 2; @3 JSON.ARRAPPEND K $.l 7; !",
         "{\"v\":2,\"l\":[7]}"},
        {V0, "@2 " V1 "; DEL K; " SAVE("{\"new\":1}"), "!", "{\"new\":1}"},
        {V0 "; EXPIRE K 1000", "DEL K", V1 "; !", "{\"v\":1,\"l\":[]} ttl=1000"},
        {V0, "JSON.DEL K $.l; JSON.SET K $.v 5; DEL K", V0 "; !", "{\"v\":0,\"l\":[]}"},
        {V0 "; JSON.NUMINCRBY K $.v 1", "DEL K",
         "JSON.NUMINCRBY K $.v 1; " V2 "; JSON.NUMINCRBY K $.v 5; !", "{\"v\":7,\"l\":[]}"},
    };
    struct search s = {0};
    (void)state;

    for (size_t i = 0; i < 2 * sizeof histories / sizeof *histories; i++)
        assert_true(search_example(
            &s, &(struct row){"save", NULL, false, i % 2 == 0 ? CONFLICT_CRDT : CONFLICT_LWW,
                              histories[i / 2].start, histories[i / 2].a, histories[i / 2].b,
                              histories[i / 2].merged, "yes or no"}));
}

/* Returns whether the key exists with the same TTL in both states. */
static bool have_same_ttl(const struct state *a, const struct state *b)
{
    return (a->n > 0) == (b->n > 0) &&
           state_get(a, place_of_key(PLACE_TTL)) == state_get(b, place_of_key(PLACE_TTL));
}

/* Runs each history of three commands on a whole document and on a string. */
static void compare_with_strings(enum policy_conflict rule, const char *schedule, uint32_t start)
{
    enum { N = 5, CASES = N * N * N };
    static const char *const starts[][2] = {
        {"", ""},
        {"JSON.SET K $ 0", "SET K 0 KEEPTTL"},
        {"JSON.SET K $ 0; EXPIRE K 1000", "SET K 0 KEEPTTL; EXPIRE K 1000"}};
    static const struct sample samples[N + 1] = {
        {"JSON.SET K $ ?", 0},         {"DEL K", REMOVES},
        {"EXPIREAT K 3000", ONLY_TTL}, {"PEXPIREAT K 1500000", ONLY_TTL},
        {"PERSIST K", ONLY_TTL},       {"SET K ? KEEPTTL", 0}};
    static struct history h[2][CASES];
    const struct family *f = families;

    while (!family_has_whole_documents(f))
        f++;
    for (uint32_t is_string = 0; is_string < 2; is_string++) {
        for (uint32_t c = 0; c < CASES; c++) {
            const struct sample *chosen[3];

            for (uint32_t i = 0, rest = c; i < 3; i++, rest /= N)
                chosen[i] = &samples[rest % N == 0 ? is_string * N : rest % N];
            history_init(&h[is_string][c], f, rule, schedule, starts[start][is_string], chosen);
        }
        run_histories(h[is_string], CASES, &(struct run_options){0});
    }
    for (uint32_t c = 0; c < CASES; c++) {
        const struct key_history *document = h[0][c].keys, *string = h[1][c].keys;
        const struct place value = place_of_key(PLACE_STRING);
        const uint32_t n_kept = rule == CONFLICT_CRDT || rule == CONFLICT_LWW
                                    ? 1
                                    : steps_count(steps_surviving(document, value));
        /* Unlike a string, a document never gets the TTL of one that has lost or was deleted. */
        const bool may_differ = n_kept > 0 && count_documents(document) > n_kept;

        if (!document->has_diverged && document_has_own_ttl(document) &&
            (may_differ ||
             (have_same_ttl(&document->merged, &string->merged) &&
              state_get(&document->merged, value) == state_get(&string->merged, value))))
            continue;
        history_print(document);
        history_print(string);
        fail_msg("a whole document differs from a string");
    }
}

static void whole_documents_expire_as_strings_do(void **state)
{
    static const char *const schedules[] = {"112", "11~2", "121", "211", "123", "1.12", "12~3"};
    (void)state;

    for (size_t i = 0; i < (unit_is_quick() ? 2 : sizeof schedules / sizeof *schedules); i++)
        for (uint32_t rule = 0; rule < 4; rule++)
            for (uint32_t start = 0; start < 3; start++)
                compare_with_strings(rules[rule], schedules[i], start);
}

enum { N_COUNTER_SAMPLES = 6 };

/* Runs each history of three commands on two equal start values, and compares the results. */
static void compare_starts(enum policy_conflict rule, const char *schedule,
                           const struct sample *samples, const char *const starts[2])
{
    enum { N = N_COUNTER_SAMPLES, CASES = N * N * N };
    static struct history h[2][CASES];

    for (uint32_t start = 0; start < 2; start++) {
        for (uint32_t c = 0; c < CASES; c++)
            history_init(&h[start][c], families, rule, schedule, starts[start],
                         (const struct sample *[]){&samples[c % N], &samples[c / N % N],
                                                   &samples[c / N / N]});
        run_histories(h[start], CASES, &(struct run_options){0});
    }
    for (uint32_t c = 0; c < CASES; c++) {
        const struct key_history *a = h[0][c].keys, *b = h[1][c].keys;
        /* The row kept_ttl_and_new_value of rows.def describes this difference. */
        const bool may_differ = rule == CONFLICT_SIBLINGS && strstr(starts[0], "1000") != NULL &&
                                steps_count(steps_with(a, ADDS)) == 2 &&
                                steps_with(a, REMOVES) != 0;
        bool is_equal = state_equal(&a->merged, &b->merged);

        for (uint32_t i = 0; i < h[0][c].n_later && i < h[1][c].n_later; i++)
            is_equal &= state_equal(&a->later[i], &b->later[i]);
        if (!a->has_diverged && !b->has_diverged && (is_equal || may_differ)) continue;
        history_print(a);
        history_print(b);
        fail_msg("the result depends on the command that created the counter");
    }
}

static void counters_merge_alike_however_they_were_created(void **state)
{
    static const char *const schedules[] = {"221", "211", "112", "121", "2.21"};
    static const struct sample samples[2][N_COUNTER_SAMPLES] = {
        {{"INCR K", ADDS},
         {"DEL K", REMOVES},
         {"SET K 500", REPLACES},
         {"EXPIREAT K 3000", ONLY_TTL},
         {"PEXPIREAT K 1500000", ONLY_TTL},
         {"PERSIST K", ONLY_TTL}},
        {{"HINCRBY K a 1", ADDS},
         {"HDEL K a", REMOVES},
         {"DEL K", REMOVES},
         {"HSET K a 500", 0},
         {"HEXPIREAT K 3000 FIELDS 1 a", ONLY_TTL},
         {"HPERSIST K FIELDS 1 a", ONLY_TTL}}};
    static const char *const starts[4][2] = {
        {"SET K 10", "INCRBY K 10"},
        {"SET K 10 EX 1000", "INCRBY K 10; EXPIRE K 1000"},
        {"HSET K a 10", "HINCRBY K a 10"},
        {"HSETEX K EX 1000 FIELDS 1 a 10", "HINCRBY K a 10; HEXPIRE K 1000 FIELDS 1 a"}};
    (void)state;

    for (size_t i = 0; i < (unit_is_quick() ? 2 : sizeof schedules / sizeof *schedules); i++)
        for (uint32_t rule = 0; rule < 3; rule++)
            for (uint32_t start = 0; start < 4; start++)
                compare_starts(rules[rule], schedules[i], samples[start / 2], starts[start]);
}

/* Roots of different types do not merge, and neither do two scalars. */
static void a_winning_root_has_its_own_ttl(void **state)
{
    static const char *const roots[] = {"{\"x\":1}", "[1]", "\"old\"", "\"new\"", "7"};
    static const char *const ttls[][3] = {{"", "; EXPIRE K 500", " ttl=500"},
                                          {"; EXPIRE K 2000", "; EXPIRE K 500", " ttl=500"},
                                          {"; EXPIRE K 500", "", ""}};
    enum { N = sizeof roots / sizeof *roots };
    struct search s = {0};
    (void)state;

    for (uint32_t c = 0; c < N * N * 3; c++) {
        const char *loser = roots[c % N], *winner = roots[c / N % N], *const *ttl = ttls[c / N / N];

        if (loser == winner) continue;
        assert_true(
            search_example(&s, &(struct row){"root", NULL, false, rules[c % 4], "",
                                             intern_format("JSON.SET K $ %s%s", loser, ttl[0]),
                                             intern_format("JSON.SET K $ %s%s", winner, ttl[1]),
                                             intern_format("%s%s", winner, ttl[2]), "yes"}));
    }
}

static void each_law_catches_a_mutant(void **state)
{
    static const struct {
        uint32_t law;
        const char *family, *command;
        const char *name;
    } mutants[] = {
        {1, "hyperloglog", "PFADD", "site_ignores_rules"},
        {2, "list", "RPUSH", "site_shares_positions"},
        {3, "list", "COPY", "site_doubles_copies"},
        {2, "array", "JSON.SET", "site_doubles_copies"},
        {4, "types", "HSETEX", "site_keeps_hidden_types"},
        {5, "stream", "XTRIM", "site_stream_returns"},
        {6, "set", "SREM", "site_hides_deletes"},
    };
    (void)state;

    for (size_t i = 0; i < sizeof mutants / sizeof *mutants; i++) {
        const struct search plain = {
            .family = mutants[i].family, .rule = "crdt", .commands = {mutants[i].command}};
        struct search s = plain;

        search_pairs(&s);
        assert_int_equal(s.n_violations[mutants[i].law], 0);
        s = plain;
        s.run.mutant = mutants[i].name;
        search_pairs(&s);
        assert_int_not_equal(s.n_violations[mutants[i].law], 0);
    }
}

static bool set_option(struct search *s, const char *name, const char *value, uint64_t random[2])
{
    const uint64_t number = strtoull(value, NULL, 10);

    if (strcmp(name, "--family") == 0)
        s->family = value;
    else if (strcmp(name, "--rule") == 0)
        s->rule = value;
    else if (strcmp(name, "--row") == 0)
        s->row = value;
    else if (strcmp(name, "--with") == 0)
        s->commands[s->commands[0] != NULL] = value;
    else if (strcmp(name, "--law") == 0 && number < N_LAWS)
        s->laws |= 1U << number;
    else if (strcmp(name, "--every") == 0)
        s->every = (uint32_t)number;
    else if (strcmp(name, "--print") == 0 && strcmp(value, "all") == 0)
        s->prints_all = (s->n_printed_max = UINT32_MAX) != 0;
    else if (strcmp(name, "--print") == 0)
        s->n_printed_max = (uint32_t)number;
    else if (strcmp(name, "--chunks") == 0)
        chunks_all_strings = number != 0;
    else if (strcmp(name, "--level") == 0)
        s->run.feature_level = (uint32_t)number;
    else if (strcmp(name, "--seed") == 0 || strcmp(name, "--count") == 0)
        random[name[2] == 'c'] = number;
    else
        return false;
    return true;
}

static int run_search(int argc, char **argv)
{
    struct search s = {.n_printed_max = 2};
    uint64_t random[2] = {1, 10000};
    bool is_valid = argc % 2 == 0;

    for (int i = 2; is_valid && i < argc; i += 2)
        is_valid = set_option(&s, argv[i], argv[i + 1], random);
    if (is_valid && strcmp(argv[1], "pairs") == 0) search_pairs(&s);
    if (is_valid && strcmp(argv[1], "triples") == 0) search_triples(&s);
    if (is_valid && strcmp(argv[1], "sites") == 0) search_sites(&s);
    if (is_valid && (strcmp(argv[1], "random") == 0 || strcmp(argv[1], "partial") == 0))
        search_random(&s, random[0], random[1], argv[1][0] == 'p');
    if (is_valid && strcmp(argv[1], "examples") == 0) {
        for (uint32_t i = 0; i < N_ROWS; i++)
            is_valid &= search_example(&s, &rows[i]);
        return !is_valid;
    }
    if (s.n_histories > 0) return search_report(&s) > 0;
    (void)fprintf(stderr, "no history matches the arguments\n%s", usage);
    return 2;
}

static int show_history(char **args)
{
    struct search s = {.prints_all = true};
    uint32_t rule = 0;

    while (rule < 4 && strcmp(rule_names[rule], args[0]) != 0)
        rule++;
    if (rule < 4)
        return !search_example(
            &s, &(struct row){.rule = rules[rule], .start = args[1], .a = args[2], .b = args[3]});
    (void)fputs(usage, stderr);
    return 2;
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(pairs_obey_the_laws_and_every_exception_occurs),
        cmocka_unit_test(strings_in_chunks_obey_the_laws),
        cmocka_unit_test(a_deleted_string_stays_out_of_its_successor),
        cmocka_unit_test(saves_do_not_depend_on_the_heal_order),
        cmocka_unit_test(whole_documents_expire_as_strings_do),
        cmocka_unit_test(counters_merge_alike_however_they_were_created),
        cmocka_unit_test(a_winning_root_has_its_own_ttl),
        cmocka_unit_test(each_law_catches_a_mutant),
    };

    if (argc == 6 && strcmp(argv[1], "show") == 0) return show_history(argv + 2);
    return argc > 1 ? run_search(argc, argv) : cmocka_run_group_tests(tests, NULL, NULL);
}
