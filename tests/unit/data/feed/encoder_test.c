/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the JSON and raw forms of effects, the key filter and the budget.
 * tests/system/test_feed_commands.py covers the effects of every command. */
#include "unit.h"

#include <math.h>

#include "data/feed/encoder.h"
#include "mem_test_alloc.h"

#define TEXT(literal) {(const uint8_t *)(literal), sizeof(literal) - 1}

struct example {
    struct effect effect;
    const char *json;
};

static const struct example examples[] = {
    {{.kind = EFFECT_PUT, .type = ITEM_STRING, .key = TEXT("k"), .expires_at_ms = 7},
     "[{'op':'put','key':'k','type':'string','expire_at_ms':7,'value':''}]"},
    {{.kind = EFFECT_ADD, .type = ITEM_STRING, .key = TEXT("\xff"), .value = TEXT("12")},
     "[{'op':'put','key_base64':'/w==','type':'string','value':'12'}]"},
    {{.kind = EFFECT_PUT,
      .type = ITEM_STRING,
      .value = TEXT("12345678\"\\\n\x01\x7f\xc3\xa9\xe2\x80\xae\xf0\x9f\x98\x80")},
     "[{'op':'put','key':'','type':'string',"
     "'value':'12345678\\'\\\\\\n\\u0001\\u007f\xc3\xa9\\u202e\xf0\x9f\x98\x80'}]"},
    {{.kind = EFFECT_PUT,
      .type = ITEM_CHUNKED_STRING,
      .field = TEXT("\x20\0\0\1\0"),
      .value = TEXT("truncated \xc3")},
     "[{'op':'put','key':'','type':'string','offset':256,"
     "'value_base64':'dHJ1bmNhdGVkIMM='}]"},
    {{.kind = EFFECT_PUT,
      .type = ITEM_LIST,
      .field = TEXT("\x30"),
      .value = TEXT("\2\3\x7f\1x\2\3\x80\0")},
     "[{'op':'put','key':'','type':'list','field':'7f','value':'x'},"
     "{'op':'put','key':'','type':'list','field':'80','value':''}]"},
    {{.kind = EFFECT_PUT,
      .type = ITEM_STREAM,
      .field = TEXT("\x09\5\1"),
      .value = TEXT("\1\4\1p\1q\x0fxy")},
     "[{'op':'put','key':'','type':'stream','field':'5-1','value':['p','7','q','xy']}]"},
    {{.kind = EFFECT_PUT,
      .type = ITEM_STREAM,
      .field = TEXT("\x09\5\1"),
      .value = TEXT("\1\2\1p\xff")},
     "[{'op':'put','key':'','type':'stream','field':'5-1','value_base64':['cA==','/"
     "w==']}]"},
    {{.kind = EFFECT_PUT, .type = ITEM_STREAM, .field = TEXT("\4"), .value = TEXT("\5\1\0\0")},
     "[{'op':'put','key':'','type':'stream','last_id':'5-1'}]"},
    {{.kind = EFFECT_PUT, .type = ITEM_STREAM, .field = TEXT("\5group")}, "[]"},
    {{.kind = EFFECT_PUT,
      .flags = EFFECT_CREATED,
      .type = ITEM_STREAM,
      .field = TEXT("\5group"),
      .value = TEXT("\5\1\0")},
     "[{'op':'put','key':'','type':'stream','last_id':'0-0'}]"},
    {{.kind = EFFECT_REMOVE_RANGE, .field = TEXT("\x09\5\1"), .value = TEXT("\x0a")},
     "[{'op':'remove_range','key':'','type':'stream','from':'5-1','to':null}]"},
    {{.kind = EFFECT_REMOVE_RANGE,
      .field = TEXT("\x33\1\xbf\xf8\0\0\0\0\0\0m"),
      .value = TEXT("\1\xff\xf0\0\0\0\0\0\0n")},
     "[{'op':'remove_range','key':'','type':'zset','from':{'score':1.5,'member':'m'},"
     "'to':{'score':'inf','member':'n'}}]"},
    {{.kind = EFFECT_REMOVE_RANGE, .field = TEXT("\x32"), .value = TEXT("\2\3\x7f")},
     "[{'op':'remove','key':'','field':'7f'}]"},
    {{.kind = EFFECT_REMOVE_RANGE, .field = TEXT("\x31\0\0\0\0\0\0\0\1"), .value = TEXT("\1")},
     "[]"},
    {{.kind = EFFECT_REMOVE_RANGE, .field = TEXT("\x11"), .value = TEXT("\x11\0\0\0\0\0\0\0\1\1x")},
     "[{'op':'remove','key':'','field':'x','expired':true}]"},
    {{.kind = EFFECT_REMOVE, .field = TEXT("\x10\0\0\0\0x")},
     "[{'op':'expire','key':'','field':'x','expire_at_ms':0}]"},
    {{.kind = EFFECT_DELETE, .flags = EFFECT_EVICTED}, "[{'op':'delete','key':'','evicted':true}]"},
    {{.kind = EFFECT_RENAME, .key = TEXT("a"), .value = TEXT("b")},
     "[{'op':'rename','key':'a','to':'b'}]"},
    {{.kind = EFFECT_FLUSH}, "[{'op':'flush','first_slot':0,'last_slot':16383}]"},
};

static const struct feed_filter all_keys = {0};

struct fixture {
    struct mem mem;
    struct buf payload, out;
    size_t n_steps, step_bytes_max;
};

static int set_up(void **state)
{
    struct fixture *r = calloc(1, sizeof *r);

    r->mem = mem_for_test();
    r->payload = r->out = buf_new(&r->mem);
    *state = r;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *r = *state;

    buf_free(&r->payload);
    buf_free(&r->out);
    free(r);
    return 0;
}

static enum feed_result encode_in_steps(struct fixture *r, enum feed_form form,
                                        struct feed_filter filter, size_t step_budget)
{
    struct feed_encoder enc;
    enum feed_result result;

    r->out.len = r->n_steps = r->step_bytes_max = 0;
    feed_encoder_begin(&enc, form, filter, &r->out);
    feed_encoder_add(&enc, buf_bytes(&r->payload));
    do {
        const size_t before = r->out.len;
        size_t budget = step_budget;
        result = feed_encoder_step(&enc, &budget, &r->out);
        if (r->step_bytes_max < r->out.len - before) r->step_bytes_max = r->out.len - before;
        r->n_steps++;
    } while (result == FEED_MORE);
    feed_encoder_end(&enc, &r->out);
    return result;
}

/* `json` has single quotes in place of double quotes. */
static void expect_json(struct fixture *r, const char *json)
{
    for (size_t i = 0; i < r->out.len; i++)
        if (r->out.at[i] == '"') r->out.at[i] = '\'';
    buf_put_u8(&r->out, 0);
    assert_string_equal(r->out.at, json);
}

static void each_effect_has_the_same_form_with_any_budget(void **state)
{
    static const size_t budgets[] = {1, 2, 5, 50, SIZE_MAX};
    struct fixture *r = *state;

    for (size_t i = 0; i < sizeof examples / sizeof *examples; i++) {
        r->payload.len = 0;
        effect_encode(&r->payload, &examples[i].effect);
        for (size_t k = 0; k < sizeof budgets / sizeof *budgets; k++) {
            assert_int_equal(encode_in_steps(r, FEED_JSON, all_keys, budgets[k]), FEED_DONE);
            expect_json(r, examples[i].json);
            assert_int_equal(encode_in_steps(r, FEED_RAW, all_keys, budgets[k]), FEED_DONE);
            assert_true(bytes_equal(buf_bytes(&r->out), buf_bytes(&r->payload)));
        }
    }
}

static void internal_effects_are_omitted(void **state)
{
    struct fixture *r = *state;

    entry_encode_meta(&r->payload, BYTES_OF("meta"));
    effect_encode(&r->payload, &(struct effect){.kind = EFFECT_PUT,
                                                .flags = EFFECT_SYSTEM,
                                                .type = ITEM_STRING,
                                                .key = TEXT("\4lock")});
    effect_encode(
        &r->payload,
        &(struct effect){.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = TEXT("\x08")});
    effect_encode(&r->payload, &(struct effect){.kind = EFFECT_IMPORT,
                                                .flags = EFFECT_CREATED,
                                                .type = ITEM_SET,
                                                .value = TEXT("record")});
    assert_int_equal(encode_in_steps(r, FEED_RAW, all_keys, 1), FEED_DONE);
    assert_int_equal(r->out.len, 0);
    assert_int_equal(encode_in_steps(r, FEED_JSON, all_keys, 1), FEED_DONE);
    expect_json(r, "[]");
}

static bool is_not_secret(void *ctx, struct bytes key)
{
    (void)ctx;
    return !bytes_equal(key, BYTES_OF("secret"));
}

static void filtered_keys_never_appear(void **state)
{
    const struct feed_filter filter = {.includes_key = is_not_secret};
    struct fixture *r = *state;

    effect_encode(&r->payload, &(struct effect){.kind = EFFECT_DELETE, .key = TEXT("secret")});
    effect_encode(
        &r->payload,
        &(struct effect){.kind = EFFECT_RENAME, .key = TEXT("a"), .value = TEXT("secret")});
    assert_int_equal(encode_in_steps(r, FEED_JSON, filter, 1), FEED_DONE);
    expect_json(r, "[{'op':'delete','key':'a'}]");
    assert_int_equal(encode_in_steps(r, FEED_RAW, filter, 1), FEED_DONE);
    assert_true(bytes_equal(buf_bytes(&r->out), BYTES_OF("\5\x40\1a")));

    effect_encode(
        &r->payload,
        &(struct effect){.kind = EFFECT_RENAME, .key = TEXT("secret"), .value = TEXT("a")});
    assert_int_equal(encode_in_steps(r, FEED_JSON, filter, 1), FEED_GAP);
}

static void field_expiry_without_names_is_a_gap(void **state)
{
    struct fixture *r = *state;

    effect_encode(&r->payload, &(struct effect){.kind = EFFECT_REMOVE_RANGE,
                                                .field = TEXT("\x11"),
                                                .value = TEXT("\x11\0\0\0\0\0\0\0\1")});
    assert_int_equal(encode_in_steps(r, FEED_JSON, all_keys, 1), FEED_GAP);
    assert_int_equal(encode_in_steps(r, FEED_RAW, all_keys, 1), FEED_DONE);
    r->payload.len--;
    assert_int_equal(encode_in_steps(r, FEED_JSON, all_keys, 1), FEED_MALFORMED);
}

static void a_large_value_takes_many_steps(void **state)
{
    enum { VALUE_BYTES = 100000, BUDGET = 1000 };
    static const uint8_t fillers[] = {'x', 0, 0xff};
    struct fixture *r = *state;

    for (size_t i = 0; i < sizeof fillers; i++) {
        r->payload.len = 0;
        effect_encode_header(&r->payload, &(struct effect){.kind = EFFECT_PUT,
                                                           .type = ITEM_STRING,
                                                           .value = {NULL, VALUE_BYTES}});
        memset(buf_extend(&r->payload, VALUE_BYTES), fillers[i], VALUE_BYTES);
        for (enum feed_form form = FEED_JSON; form <= FEED_RAW; form++) {
            assert_int_equal(encode_in_steps(r, form, all_keys, BUDGET), FEED_DONE);
            assert_true(r->n_steps >= VALUE_BYTES / (BUDGET + 2));
            assert_true(r->step_bytes_max <= 6 * BUDGET + 100);
        }
    }
}

static void single_changes_are_separated_by_commas(void **state)
{
    struct fixture *r = *state;

    buf_put_u8(&r->out, '[');
    feed_change_write(&r->out, &(struct feed_change){.op = FEED_PUT,
                                                     .type = ITEM_ZSET,
                                                     .field_kind = FEED_FIELD_NAME,
                                                     .score = -(double)INFINITY});
    feed_change_write(&r->out, &(struct feed_change){.op = FEED_SNAPSHOT_END});
    expect_json(r, "[{'op':'put','key':'','type':'zset','field':'','score':'-inf'},"
                   "{'op':'snapshot_end'}");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(each_effect_has_the_same_form_with_any_budget),
        TEST(internal_effects_are_omitted),
        TEST(filtered_keys_never_appear),
        TEST(field_expiry_without_names_is_a_gap),
        TEST(a_large_value_takes_many_steps),
        TEST(single_changes_are_separated_by_commas),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
