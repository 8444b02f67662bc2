/* SPDX-License-Identifier: Apache-2.0 */
/* Reads feed entries and the catalog's keys. See source.h. */
#include "mirror/feed/source.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "data/effect.h"
#include "mirror/feed/streams.h"

const struct resp_value *source_find_first_entry(const struct resp_value *v)
{
    static const uint32_t path[] = {0, 1, 0}; /* The stream, its entries, the entry. */

    for (size_t i = 0; i < sizeof path / sizeof *path; i++) {
        if (v->kind != VALUE_ARRAY || v->n <= path[i]) return NULL;
        v = value_array_at(v, path[i]);
    }
    return v->kind == VALUE_ARRAY && v->n == 2 ? v : NULL;
}

bool source_read_entry(struct feed_reader *r, struct bytes stream, struct bytes id,
                       struct source_entry *out)
{
    char *name = feed_copy_text(stream), *after = feed_copy_text(id);
    const bool has_reply = feed_reader_query(r, COMMAND_WORDS("XREAD", "COUNT", "1", "STREAMS",
                                                              name, after)) != NULL;

    free(name);
    free(after);
    *out = (struct source_entry){0};
    if (!has_reply) return false;
    resp_client_take_reply(&r->link.client, &out->reply);
    const struct resp_value *entry = source_find_first_entry(out->reply.reply);
    if (entry == NULL) {
        snprintf(r->link.error, sizeof r->link.error, "unexpected reply to XREAD");
        return false;
    }
    out->id = value_text(value_array_at(entry, 0));
    out->fields = value_array_at(entry, 1);
    out->effects = row_get_text(out->fields, "effects");
    if (!parse_i64(row_get_text(out->fields, "commit"), &out->commit_ms)) out->commit_ms = 0;
    return true;
}

/* feed_reader_query() closes the connection after a temporary error. */
bool source_has_refused(const struct feed_reader *r)
{
    return r->link.is_open || r->link.is_denied;
}

bool catalog_next(struct cursor *effects, const char *prefix, struct catalog_item *out)
{
    const size_t skip = strlen(prefix);
    struct effect e;

    while (effect_decode(effects, &e) == EFFECT_OK) {
        if (!bytes_start_with(e.key, prefix)) continue;
        *out = (struct catalog_item){
            {e.key.at + skip, e.key.len - skip}, e.value, e.kind == EFFECT_DELETE};
        return true;
    }
    return false;
}

bool catalog_find(struct bytes effects, const char *prefix, struct bytes name,
                  struct catalog_item *out)
{
    for (struct cursor in = cursor_of(effects); catalog_next(&in, prefix, out);)
        if (bytes_equal(out->name, name)) return true;
    return false;
}
