/* SPDX-License-Identifier: Apache-2.0 */
/* Reads feed entries and the catalog's keys. See source.h. */
#include "mirror/feed/source.h"

#include <stdlib.h>

#include "data/effect.h"
#include "mirror/feed/streams.h"

const struct resp_value *source_find_first_entry(const struct resp_value *reply)
{
    const struct resp_value *list = feed_reply_entries(reply);

    return list != NULL && list->n > 0 ? list + 1 : NULL;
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
    if (entry == NULL) return link_fail(&r->link, "unexpected reply to XREAD");
    out->id = value_text(value_array_at(entry, 0));
    out->fields = value_array_at(entry, 1);
    out->effects = row_get_text(out->fields, "effects");
    out->commit_ms = row_parse_number(out->fields, "commit");
    return true;
}

/* feed_reader_query() closes the connection after a temporary error. */
bool source_has_refused(const struct feed_reader *r)
{
    return r->link.is_open || r->link.is_denied;
}

bool catalog_next(struct cursor *effects, const char *prefix, struct catalog_item *out)
{
    struct effect e;

    while (effect_decode(effects, &e) == EFFECT_OK) {
        if (!bytes_skip_prefix(&e.key, prefix)) continue;
        *out = (struct catalog_item){e.key, e.value, e.kind == EFFECT_DELETE};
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
