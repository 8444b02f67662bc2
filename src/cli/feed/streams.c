/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the set of streams of a feed reader, including the successors that a resharding
 * adds. See reader.h. */
#include "cli/feed/streams.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/buf.h"
#include "cli/feed/names.h"
#include "host/os/memory.h"

char *feed_copy_text(struct bytes text)
{
    char *copy = calloc(1, text.len + 1);

    check(copy != NULL);
    if (text.len > 0) memcpy(copy, text.at, text.len);
    return copy;
}

static void replace_text(char **text, struct bytes with)
{
    char *copy = feed_copy_text(with);

    free(*text);
    *text = copy;
}

struct feed_stream *feed_reader_find(const struct feed_reader *r, struct bytes name)
{
    for (uint32_t i = 0; i < r->n_streams; i++)
        if (bytes_equal(name, bytes_of_str(r->streams[i]->name))) return r->streams[i];
    return NULL;
}

struct feed_stream *feed_reader_add(struct feed_reader *r, struct bytes name, struct bytes id,
                                    struct bytes after)
{
    struct feed_name parts;

    if (!feed_name_parse(name, &parts) || !feed_id_is_valid(id) ||
        feed_reader_find(r, name) != NULL)
        return NULL;
    struct feed_stream *s = malloc(sizeof *s);
    r->streams = realloc(r->streams, (r->n_streams + 1) * sizeof(struct feed_stream *));
    check(s != NULL && r->streams != NULL);
    *s = (struct feed_stream){.name = feed_copy_text(name),
                              .keyspace = feed_copy_text(parts.keyspace),
                              .shard = parts.shard,
                              .id = feed_copy_text(id),
                              .after = feed_copy_text(after)};
    r->streams[r->n_streams++] = s;
    return s;
}

bool feed_reader_add_keyspace(struct feed_reader *r, const char *keyspace, const char *id)
{
    const char *const args[] = {"KEYSPACE", "FEED", keyspace};
    const struct value *names = feed_reader_ask(r, 3, args);
    if (names == NULL) return false;

    bool good = names->kind == VALUE_ARRAY && names->n > 0;
    for (uint32_t i = 0; good && i < names->n; i++) {
        const struct bytes text = value_text(value_at(names, i));
        char name[512];
        snprintf(name, sizeof name, "%.*s%s", (int)text.len, (const char *)text.at,
                 r->options.is_raw ? ":raw" : "");
        good = feed_reader_find(r, bytes_of_str(name)) != NULL ||
               feed_reader_add(r, bytes_of_str(name), bytes_of_str(id), BYTES_OF("")) != NULL;
    }
    if (!good)
        snprintf(r->link.error, sizeof r->link.error,
                 "unexpected reply to KEYSPACE FEED; the server may run an incompatible "
                 "version");
    return good;
}

void feed_stream_disconnect(struct feed_stream *s)
{
    if (s->is_connected) client_close(&s->client);
    s->is_connected = s->is_readable = s->is_outdated = false;
    s->request = FEED_REQUEST_NONE;
    s->due_ms = 0;
}

void feed_reader_remove(struct feed_reader *r, struct feed_stream *s)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < r->n_streams; i++)
        if (r->streams[i] != s) r->streams[kept++] = r->streams[i];
    r->n_streams = kept;
    feed_stream_disconnect(s);
    free(s->name);
    free(s->keyspace);
    free(s->id);
    free(s->after);
    free(s);
}

void feed_stream_rewind(struct feed_stream *s, struct bytes id)
{
    replace_text(&s->id, id);
    s->is_finished = s->has_failed = false;
    /* The connection is closed later, because the last event may point into its buffer. */
    s->is_outdated = s->request != FEED_REQUEST_NONE;
}

/* Appends the name of a source to a list in the form of feed_stream.after, unless that
 * source is finished. */
static void put_unfinished(const struct feed_reader *r, struct buf *list, struct bytes name)
{
    const struct feed_stream *source = feed_reader_find(r, name);

    if (source != NULL && source->is_finished) return;
    if (list->len > 0) buf_put_u8(list, ' ');
    buf_put(list, name.at, name.len);
}

void feed_stream_finish(struct feed_reader *r, struct feed_stream *source, struct bytes next)
{
    struct mem mem = memory_malloc_allocator();
    struct buf after = buf_new(&mem);
    struct feed_successor successor;
    struct bytes name;

    source->is_finished = true;
    while (feed_successors_next(&next, &successor)) {
        struct feed_stream *s = feed_reader_find(r, successor.stream);
        after.len = 0;
        if (s == NULL) {
            while (feed_sources_next(&successor.after, &name))
                put_unfinished(r, &after, name);
            feed_reader_add(r, successor.stream, successor.id, buf_bytes(&after));
            continue;
        }
        for (struct bytes rest = bytes_of_str(s->after); rest.len > 0;)
            put_unfinished(r, &after, feed_take_word(&rest));
        replace_text(&s->after, buf_bytes(&after));
    }
    buf_free(&after);
}
