/* SPDX-License-Identifier: Apache-2.0 */
/* Converts parsed RESP replies to JSON. */
#include "cli/json_print.h"

#include <stdio.h>

#include "base/utf8.h"

void json_print_string(FILE *out, struct bytes text)
{
    fputc('"', out);
    for (size_t at = 0, len; at<text.len; at += len> 0 ? len : 1) {
        uint32_t c;
        len = utf8_decode((struct bytes){text.at + at, text.len - at}, &c);
        if (len == 0)
            fprintf(out, "\\\\x%02x", text.at[at]);
        else if (c == '"' || c == '\\')
            fprintf(out, "\\%c", (char)c);
        else if (utf8_is_control(c))
            fprintf(out, "\\u%04x", c);
        else
            fwrite(text.at + at, 1, len, out);
    }
    fputc('"', out);
}

void json_print_value(FILE *out, const struct resp_value *v)
{
    if (v == NULL || v->kind == VALUE_NULL) {
        fputs("null", out);
    } else if (v->kind == VALUE_INTEGER) {
        fprintf(out, "%lld", (long long)v->integer);
    } else if (v->kind == VALUE_ARRAY) {
        fputc('[', out);
        for (uint32_t i = 0; i < v->n; i++) {
            const struct resp_value *element = value_array_at(v, i);
            if (i > 0) fputc(',', out);
            if (element->kind == VALUE_ARRAY)
                json_print_map(out, element);
            else
                json_print_string(out, value_text(element));
        }
        fputc(']', out);
    } else {
        json_print_string(out, v->text);
    }
}

void json_print_aliases(FILE *out, const struct resp_value *map)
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
        if (v == NULL || value_map_get(map, aliases[i].alias) != NULL) continue;
        fprintf(out, ",\"%s\":", aliases[i].alias);
        json_print_value(out, v);
    }
}

void json_print_map_fields(FILE *out, const struct resp_value *map)
{
    for (uint32_t i = 0; map->kind == VALUE_ARRAY && i + 1 < map->n; i += 2) {
        if (i > 0) fputc(',', out);
        json_print_string(out, value_text(value_array_at(map, i)));
        fputc(':', out);
        json_print_value(out, value_array_at(map, i + 1));
    }
    json_print_aliases(out, map);
}

void json_print_map(FILE *out, const struct resp_value *map)
{
    fputc('{', out);
    json_print_map_fields(out, map);
    fputc('}', out);
}

void json_print_field(FILE *out, const char *name, struct bytes text)
{
    json_print_string(out, bytes_of_str(name));
    fputc(':', out);
    json_print_string(out, text);
    fputc(',', out);
}

void json_print_rows(FILE *out, const struct resp_value *rows)
{
    fputc('[', out);
    for (uint32_t i = 0; rows->kind == VALUE_ARRAY && i < rows->n; i++) {
        if (i > 0) fputc(',', out);
        json_print_map(out, value_array_at(rows, i));
    }
    fputc(']', out);
}

void print_success_reply(FILE *out, bool json, const struct resp_value *reply)
{
    const struct bytes text = value_text(reply);

    if (!json) {
        fprintf(out, "%.*s\n", (int)text.len, (const char *)text.at);
        return;
    }
    fputs("{\"ok\":true,\"text\":", out);
    json_print_string(out, text);
    fputs("}\n", out);
}
