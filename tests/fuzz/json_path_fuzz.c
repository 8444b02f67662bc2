/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the parser and the evaluation of paths. The input is a path, which runs on a fixed
 * document. The printed location of each match must be a static path to an equal value. */
#include "data/json/compare.h"
#include "data/json/path/path.h"
#include "data/json/text/value.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { CHECKED_MATCHES = 20 };

static const char DOCUMENT[] =
    "{\"a\":[1,-2.5,\"ab\",null,true,[[],{}],{\"a\":1,\"b\":\"a.*\"}],\"b\":{\"a\":{\"b\":[0,1]}},"
    "\"\":\"é\\n\",\"c d\":18446744073709551615,\"c\":-9223372036854775808}";

static void check_location(struct json_value *document, const struct json_matches *matches,
                           const struct json_location *match, struct mem *mem)
{
    struct json_comparison comparison = {JSON_SAME_KIND, mem, 0};
    struct json_source *source = &document->source;
    struct buf text = buf_new(mem);
    struct json_path path;
    struct json_matches found;
    struct json_error error;

    json_put_location(&text, matches, match);
    check(json_path_parse(&path, buf_bytes(&text), mem, &error) && path.is_static);
    check(json_path_find(&path, source, &document->root, &comparison.work, &found, &error));
    check(found.count == 1);
    check(json_equal(&comparison, source, &match->node, source, &json_match(&found, 0)->node));
    json_matches_free(&found);
    json_path_free(&path);
    buf_free(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct json_value document;
    struct json_path path;
    struct json_matches matches;
    struct json_error error;
    uint64_t work = JSON_PATH_WORK_MAX - 20000; /* Keeps each run short. */

    if (!json_path_parse(&path, (struct bytes){data, size}, &mem, &error)) {
        check(mem.used == 0);
        return 0;
    }
    check(json_parse(&document, BYTES_OF(DOCUMENT), &mem, &error));
    if (json_path_find(&path, &document.source, &document.root, &work, &matches, &error)) {
        const size_t count = matches.count;
        for (size_t i = 0; i < count && i < CHECKED_MATCHES; i++)
            check_location(&document, &matches, json_match(&matches, i), &mem);
        json_matches_keep_outermost(&matches);
        check(matches.count <= count && (matches.count > 0) == (count > 0));
        json_matches_free(&matches);
    }
    json_path_free(&path);
    json_value_free(&document);
    check(mem.used == 0);
    return 0;
}
