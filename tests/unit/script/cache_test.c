/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the cache of EVAL scripts (src/script/cache.h). */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "script/cache.h"
#include "script/sandbox.h"

static int open_nothing(lua_State *L)
{
    (void)L;
    return 0;
}

struct fixture {
    struct mem mem;
    struct script_cache *scripts;
    struct buf error;
};

static void setup(struct fixture *f)
{
    f->mem = mem_for_test();
    f->scripts = script_cache_new(&f->mem, open_nothing);
    f->error = buf_new(&f->mem);
}

static void teardown(struct fixture *f)
{
    script_cache_free(f->scripts);
    buf_free(&f->error);
    assert_int_equal(f->mem.used, 0);
}

/* Caches and returns a script that is unique to `number` and at least `len` bytes
 * long. */
static struct script *cache_script(struct fixture *f, int number, size_t len)
{
    struct buf text = buf_new(&f->mem);

    buf_putf(&text, "return %d --", number);
    if (text.len < len) memset(buf_extend(&text, len - text.len), ' ', len - text.len);
    struct script *script = script_cache_add(f->scripts, buf_bytes(&text), &f->error);
    buf_free(&text);
    return script;
}

static void a_script_is_found_by_the_sha1_of_its_text(void **state)
{
    struct fixture f;

    (void)state;
    setup(&f);
    struct script *script = script_cache_add(f.scripts, BYTES_OF("return 1"), &f.error);
    assert_string_equal(script->sha, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    assert_ptr_equal(script_cache_find(f.scripts, bytes_of_str(script->sha)), script);
    assert_ptr_equal(
        script_cache_find(f.scripts, BYTES_OF("E0E1F9FABFC9D4800C877A703B823AC0578FF8DB")), script);
    assert_ptr_equal(script_cache_add(f.scripts, BYTES_OF("return 1"), &f.error), script);
    assert_null(script_cache_find(f.scripts, BYTES_OF("e0e1")));
    assert_null(script_cache_add(f.scripts, BYTES_OF("no Lua"), &f.error));
    assert_true(f.error.len > 0);
    script_cache_clear(f.scripts);
    assert_null(script_cache_find(f.scripts, BYTES_OF("e0e1f9fabfc9d4800c877a703b823ac0578ff8db")));
    teardown(&f);
}

static void sandboxes_are_limited_and_recreated_on_demand(void **state)
{
    struct fixture f;
    int sandboxed = 0;

    (void)state;
    setup(&f);
    struct script *first = cache_script(&f, 0, 0);
    for (int i = 1; i <= SCRIPT_SANDBOXES_MAX; i++)
        cache_script(&f, i, 0);
    assert_null(first->sandbox);
    assert_non_null(script_get_sandbox(f.scripts, first));
    for (struct dlist_link *l = f.scripts->by_use.first; l != NULL; l = l->next)
        sandboxed += CONTAINER_OF(l, struct script, link)->sandbox != NULL;
    assert_int_equal(sandboxed, SCRIPT_SANDBOXES_MAX);
    teardown(&f);
}

static void full_cache_evicts_longest_unused_script(void **state)
{
    enum { N = SCRIPT_CACHE_BYTES_MAX / SCRIPT_TEXT_MAX };
    struct fixture f;
    char first[SCRIPT_SHA_LEN + 1], second[SCRIPT_SHA_LEN + 1];

    (void)state;
    setup(&f);
    memcpy(first, cache_script(&f, 0, SCRIPT_TEXT_MAX)->sha, sizeof first);
    memcpy(second, cache_script(&f, 1, SCRIPT_TEXT_MAX)->sha, sizeof second);
    for (int i = 2; i <= N; i++) {
        cache_script(&f, i, SCRIPT_TEXT_MAX);
        assert_non_null(script_cache_find(f.scripts, bytes_of_str(first)));
    }
    assert_null(script_cache_find(f.scripts, bytes_of_str(second)));
    assert_true(f.scripts->bytes <= SCRIPT_CACHE_BYTES_MAX);
    assert_null(cache_script(&f, 0, SCRIPT_TEXT_MAX + 1));
    teardown(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_script_is_found_by_the_sha1_of_its_text),
        cmocka_unit_test(sandboxes_are_limited_and_recreated_on_demand),
        cmocka_unit_test(full_cache_evicts_longest_unused_script),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
