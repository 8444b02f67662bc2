/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a large request is copied, decoded and checked in bounded steps, and only once. */
#include "route/request/request_body.h"

#include <stdlib.h>

#include "mem_test_alloc.h"
#include "meta/reshard.h"
#include "route/request/cutover.h"
#include "shard/shard.h"
#include "unit.h"

enum { N_WATCHES = 30, N_COMMANDS = 3, N_KEYS = 100, ARGS_PER_STEP = 8 };
enum { N_ALL_KEYS = N_WATCHES + N_COMMANDS * N_KEYS, KEY_BYTES = 40 };

static struct {
    struct mem mem;
    struct server s;
    struct request r;
    uint8_t keys[N_KEYS][KEY_BYTES];
    struct bytes args[1 + N_KEYS];
    uint32_t n_key_checks;
    int foreign_key; /* The group does not own the key with this number. */
} fixture;

/* ---- stubs for other modules ---- */

bool meta_group_owns_key(const struct meta *m, struct group_id group, struct bytes key)
{
    (void)m, (void)group;
    fixture.n_key_checks++;
    return key.at[0] != fixture.foreign_key;
}

struct group_state *server_group_state_ensure(struct server *s, struct group_id group)
{
    (void)s, (void)group;
    return NULL;
}

void group_state_schedule_retry(struct server *s, struct group_state *gs)
{
    (void)s, (void)gs;
}

/* ---- stubs that these tests must not reach ---- */

const struct meta_shard *meta_shard(const struct meta *m, struct group_id group)
{
    (void)m, (void)group;
    abort();
}

const struct meta_shard *meta_shard_for_key(const struct meta *m, uint8_t database,
                                            struct bytes key)
{
    (void)m, (void)database, (void)key;
    abort();
}

uint8_t meta_group_database(const struct meta *m, struct group_id group)
{
    (void)m, (void)group;
    abort();
}

uint32_t meta_reshard_successor_keyspace(const struct meta *m, struct group_id group)
{
    (void)m, (void)group;
    abort();
}

uint64_t cutover_adoption_round(const struct meta *m)
{
    (void)m;
    abort();
}

/* ---- tests ---- */

/* Creates a transaction of MGET commands, without its last `n_missing_bytes`. */
static void setup(size_t n_missing_bytes)
{
    memset(&fixture, 0, sizeof fixture);
    fixture.mem = mem_for_test();
    fixture.s.config.limits.multi_work_max = ARGS_PER_STEP / 2;
    fixture.r.body = buf_new(&fixture.mem);
    fixture.foreign_key = -1;
    fixture.args[0] = BYTES_OF("MGET");
    for (uint8_t i = 0; i < (uint8_t)N_KEYS; i++) {
        fixture.keys[i][0] = i;
        fixture.args[1 + i] = (struct bytes){fixture.keys[i], KEY_BYTES};
    }
    forward_encode(&fixture.r.body, &(struct forward){.kind = FORWARD_EXEC,
                                                      .resp_version = 2,
                                                      .n_watches = N_WATCHES,
                                                      .n_commands = N_COMMANDS});
    struct buf part = buf_new(&fixture.mem);
    for (uint32_t i = 0; i < N_WATCHES; i++)
        forward_put_watch(&part, &(struct forward_watch){fixture.args[1 + i], {i}});
    request_append(&fixture.s, &fixture.r, &part);
    for (uint32_t i = 0; i < N_COMMANDS; i++)
        forward_put_command(&part, fixture.args, 1 + N_KEYS);
    part.len -= n_missing_bytes;
    request_append(&fixture.s, &fixture.r, &part);
    buf_free(&part);
}

static void teardown(void)
{
    request_replace_body(&fixture.r, (struct buf){0});
    assert_int_equal(fixture.mem.used, 0);
}

/* Does one step and checks its bounds. Returns true if the request is prepared. */
static bool step(void)
{
    struct request *r = &fixture.r;
    const size_t len = r->body.len;
    const uint32_t n_checks = fixture.n_key_checks;
    const uint8_t *at = r->decoded != NULL ? r->decoded->rest.at : NULL;
    const bool is_prepared = request_prepare(&fixture.s, r);

    assert_true(r->body.len - len <= ARGS_PER_STEP * REQUEST_BYTES_PER_ARG);
    assert_true(fixture.n_key_checks - n_checks <= ARGS_PER_STEP);
    if (at != NULL) assert_true(r->decoded->rest.at - at <= ARGS_PER_STEP * (KEY_BYTES + 9));
    request_retain_body(r, REQUEST_WAITING);
    fixture.s.stats.iterations++;
    return is_prepared;
}

static uint32_t prepare(void)
{
    uint32_t n_steps = 1;

    while (!step())
        assert_true(++n_steps < 1000);
    return n_steps;
}

static void expect_decoded(void)
{
    const struct decoded_request *d = request_decode(&fixture.r);

    assert_true(d->is_valid);
    assert_int_equal(d->n_watches, N_WATCHES);
    assert_int_equal(d->n_commands, N_COMMANDS);
    for (uint32_t i = 0; i < N_WATCHES; i++)
        assert_true(bytes_equal(d->watches[i].key, fixture.args[1 + i]) &&
                    d->watches[i].change.v == i);
    for (uint32_t i = 0; i < N_COMMANDS; i++) {
        assert_int_equal(d->commands[i]->id, COMMAND_MGET);
        assert_int_equal(d->n_args[i], 1 + N_KEYS);
        for (uint32_t k = 0; k <= N_KEYS; k++)
            assert_true(bytes_equal(d->args[i][k], fixture.args[k]));
    }
}

static void retry_of_prepared_request_repeats_nothing(void **state)
{
    (void)state;
    setup(0);
    assert_true(prepare() > 2 * N_ALL_KEYS / ARGS_PER_STEP);
    assert_int_equal(prepare(), 1);
    assert_true(request_keys_belong_to_group(&fixture.s, &fixture.r));
    assert_int_equal(fixture.n_key_checks, N_ALL_KEYS);
    expect_decoded();
    teardown();
}

static void decoding_completes_after_any_number_of_steps(void **state)
{
    (void)state;
    bool is_prepared = false;
    for (uint32_t n_steps = 0; !is_prepared; n_steps++) {
        setup(0);
        for (uint32_t i = 0; i < n_steps; i++)
            is_prepared = step();
        expect_decoded();
        teardown();
    }
}

static void change_of_keyspaces_repeats_the_key_check(void **state)
{
    (void)state;
    setup(0);
    (void)prepare();
    fixture.foreign_key = N_KEYS - 1;
    fixture.s.meta.version_keyspaces++;
    assert_true(prepare() > N_KEYS / ARGS_PER_STEP);
    assert_false(request_keys_belong_to_group(&fixture.s, &fixture.r));
    teardown();
}

static void truncated_request_is_invalid(void **state)
{
    (void)state;
    setup(1);
    (void)prepare();
    const struct decoded_request *d = request_decode(&fixture.r);
    assert_false(d->is_valid);
    assert_int_equal(d->n_commands + d->n_watches, 0);
    teardown();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(retry_of_prepared_request_repeats_nothing),
        cmocka_unit_test(decoding_completes_after_any_number_of_steps),
        cmocka_unit_test(change_of_keyspaces_repeats_the_key_check),
        cmocka_unit_test(truncated_request_is_invalid),
    };
    return cmocka_run_group_tests_name("request_body", tests, NULL, NULL);
}
