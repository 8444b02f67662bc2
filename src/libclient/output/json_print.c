/* SPDX-License-Identifier: Apache-2.0 */
/* Prints JSON documents, and converts parsed RESP replies to JSON. */
#include "libclient/output/json_print.h"

#include <string.h>

#include "host/os/memory.h"

struct buf json_begin(void)
{
    static thread_local struct mem mem;

    if (mem.resize == NULL) mem = memory_malloc_allocator();
    return buf_new(&mem);
}

/* If `text` starts with the JSON escape for '<', '>' or '&', returns that character. Otherwise
 * returns 0. The JSON writer escapes these characters for browsers, but a user must be able to copy
 * a printed command. */
static char leading_html_escape(struct bytes text)
{
    if (text.len < 6) return 0;
    if (memcmp(text.at, "\\u003c", 6) == 0) return '<';
    if (memcmp(text.at, "\\u003e", 6) == 0) return '>';
    return memcmp(text.at, "\\u0026", 6) == 0 ? '&' : 0;
}

void json_print(FILE *out, struct buf *doc)
{
    size_t len = 0;

    for (size_t at = 0; at < doc->len;) {
        const char plain = leading_html_escape((struct bytes){doc->at + at, doc->len - at});
        if (plain != 0) {
            doc->at[len++] = (uint8_t)plain;
            at += 6;
            continue;
        }
        /* The byte after a backslash never starts an escape. */
        if (doc->at[at] == '\\') doc->at[len++] = doc->at[at++];
        doc->at[len++] = doc->at[at++];
    }
    if (len > 0) fwrite(doc->at, 1, len, out);
    buf_free(doc);
}

void json_print_line(FILE *out, struct buf *doc)
{
    buf_put_u8(doc, '\n');
    json_print(out, doc);
}

struct buf json_begin_object(void)
{
    struct buf doc = json_begin();

    json_open(&doc, NULL, '{');
    return doc;
}

void json_print_object(struct buf *doc)
{
    json_close(doc, '}');
    json_print_line(stdout, doc);
}

void json_add_fixed(struct buf *doc, const char *name, int decimals, double v)
{
    json_put_name(doc, name);
    buf_putf(doc, "%.*f", decimals, v);
}

void json_add_value(struct buf *doc, const char *name, const struct resp_value *v)
{
    if (v == NULL || v->kind == VALUE_NULL) {
        json_add_null(doc, name);
    } else if (v->kind == VALUE_INTEGER) {
        json_add_int(doc, name, v->integer);
    } else if (v->kind == VALUE_ARRAY) {
        json_open(doc, name, '[');
        FOR_ELEMENTS (element, v) {
            if (element->kind == VALUE_ARRAY)
                json_add_map(doc, NULL, element);
            else
                json_add_text(doc, NULL, value_text(element));
        }
        json_close(doc, ']');
    } else {
        json_add_text(doc, name, v->text);
    }
}

void json_put_field_name(struct buf *doc, const struct resp_value *name)
{
    json_add_text(doc, NULL, value_text(name));
    buf_put_u8(doc, ':');
}

void json_add_aliases(struct buf *doc, const struct resp_value *map)
{
    static const struct {
        const char *server_name, *alias;
    } aliases[] = {
        {"trouble", "problem"},
        {"to-go", "shards-remaining"},
        {"to-forget", "tombstones"},
        {"to-forget-ms", "tombstone-age-ms"},
        {"buckets", "owned-slots"},
        {"duels", "ballot-conflicts"},
        {"duels-minute", "ballot-conflicts-minute"},
        {"reads-again", "read-retries"},
    };

    for (size_t i = 0; i < sizeof aliases / sizeof aliases[0]; i++) {
        const struct resp_value *v = value_map_get(map, aliases[i].server_name);
        if (v != NULL && value_map_get(map, aliases[i].alias) == NULL)
            json_add_value(doc, aliases[i].alias, v);
    }
}

void json_add_map_fields(struct buf *doc, const struct resp_value *map)
{
    for (uint32_t i = 0; map->kind == VALUE_ARRAY && i + 1 < map->n; i += 2) {
        json_put_field_name(doc, value_array_at(map, i));
        json_add_value(doc, NULL, value_array_at(map, i + 1));
    }
    json_add_aliases(doc, map);
}

void json_add_map(struct buf *doc, const char *name, const struct resp_value *map)
{
    if (map == NULL) {
        json_add_null(doc, name);
        return;
    }
    json_open(doc, name, '{');
    json_add_map_fields(doc, map);
    json_close(doc, '}');
}

void json_add_rows(struct buf *doc, const char *name, const struct resp_value *rows)
{
    json_open(doc, name, '[');
    for (uint32_t i = 0; rows != NULL && rows->kind == VALUE_ARRAY && i < rows->n; i++)
        json_add_map(doc, NULL, value_array_at(rows, i));
    json_close(doc, ']');
}

void json_print_rows(FILE *out, const struct resp_value *rows)
{
    struct buf doc = json_begin();

    json_add_rows(&doc, NULL, rows);
    json_print_line(out, &doc);
}

void print_success_reply(FILE *out, bool json, const struct resp_value *reply)
{
    const struct bytes text = value_text(reply);

    if (!json) {
        fprintf(out, "%.*s\n", BYTES_ARGS(text));
        return;
    }
    struct buf doc = json_begin();
    json_open(&doc, NULL, '{');
    json_add_bool(&doc, "ok", true);
    json_add_text(&doc, "text", text);
    json_close(&doc, '}');
    json_print_line(out, &doc);
}
