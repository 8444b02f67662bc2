/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the set of streams of a feed reader, including the successors that a resharding
 * adds. See reader.h. */
#include "mirror/feed/streams.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/buf.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "meta/feed/feed_name.h"
#include "mirror/feed/parse.h"

char *feed_copy_text(struct bytes text)
{
    char *copy = calloc_or_exit(1, text.len + 1);

    if (text.len > 0) memcpy(copy, text.at, text.len);
    return copy;
}

static void replace_text(char **text, struct bytes with)
{
    char *copy = feed_copy_text(with);

    free(*text);
    *text = copy;
}

struct feed_stream *feed_reader_find_stream(const struct feed_reader *r, struct bytes name)
{
    for (uint32_t i = 0; i < r->n_streams; i++)
        if (bytes_equal_str(name, r->streams[i]->name)) return r->streams[i];
    return NULL;
}

struct feed_stream *feed_reader_add_stream(struct feed_reader *r, struct bytes name,
                                           struct bytes id, struct bytes pending_sources)
{
    struct stream_name_parts parts;

    if (!parse_feed_stream_name(name, &parts) || !feed_id_is_valid(id) ||
        feed_reader_find_stream(r, name) != NULL)
        return NULL;
    struct feed_stream *s = malloc_or_exit(sizeof *s);
    r->streams = realloc_or_exit(r->streams, (r->n_streams + 1) * sizeof(struct feed_stream *));
    *s = (struct feed_stream){.name = feed_copy_text(name),
                              .keyspace = feed_copy_text(parts.keyspace),
                              .shard = parts.shard,
                              .id = feed_copy_text(id),
                              .pending_sources = feed_copy_text(pending_sources)};
    r->streams[r->n_streams++] = s;
    return s;
}

const struct resp_value *feed_reader_list_streams(struct feed_reader *r, const char *keyspace)
{
    const struct arg_list *prefixes = r->options.prefixes;
    const char *args[3 + 2 * CLI_ARGS_MAX] = {"KEYSPACE", "FEED", keyspace};
    int n = 3;

    for (int i = 0; prefixes != NULL && i < prefixes->n; i++) {
        args[n++] = "PREFIX";
        args[n++] = prefixes->items[i];
    }
    return feed_reader_query(r, n, args);
}

bool feed_reader_add_keyspace(struct feed_reader *r, const char *keyspace, const char *id)
{
    const struct resp_value *names = feed_reader_list_streams(r, keyspace);

    if (names == NULL) return false;

    bool ok = names->kind == VALUE_ARRAY && names->n > 0;
    for (uint32_t i = 0; ok && i < names->n; i++) {
        const struct bytes text = value_text(value_array_at(names, i));
        char name[FEED_NAME_MAX];
        snprintf(name, sizeof name, "%.*s%s", BYTES_ARGS(text), r->options.is_raw ? ":raw" : "");
        ok = feed_reader_find_stream(r, bytes_of_str(name)) != NULL ||
             feed_reader_add_stream(r, bytes_of_str(name), bytes_of_str(id), BYTES_OF("")) != NULL;
    }
    if (!ok)
        snprintf(r->link.error, sizeof r->link.error,
                 "unexpected reply to KEYSPACE FEED; the server may run an incompatible "
                 "version");
    return ok;
}

void feed_stream_disconnect(struct feed_stream *s)
{
    if (s->is_connected) resp_client_close(&s->client);
    s->is_connected = s->is_readable = s->is_outdated = false;
    s->request = FEED_REQUEST_NONE;
    s->due_ms = 0;
}

void feed_reader_remove_stream(struct feed_reader *r, struct feed_stream *s)
{
    uint32_t n_remaining = 0;

    for (uint32_t i = 0; i < r->n_streams; i++)
        if (r->streams[i] != s) r->streams[n_remaining++] = r->streams[i];
    r->n_streams = n_remaining;
    feed_stream_disconnect(s);
    free(s->name);
    free(s->keyspace);
    free(s->id);
    free(s->pending_sources);
    free(s);
}

void feed_stream_rewind(struct feed_stream *s, struct bytes id)
{
    replace_text(&s->id, id);
    s->is_finished = s->has_failed = false;
    /* The connection is closed later, because the last event may point into its buffer. */
    s->is_outdated = s->request != FEED_REQUEST_NONE;
}

/* Appends the name of a source to a list in the form of feed_stream.pending_sources, unless that
 * source is finished. */
static void append_source_if_unfinished(const struct feed_reader *r, struct buf *list,
                                        struct bytes name)
{
    const struct feed_stream *source = feed_reader_find_stream(r, name);

    if (source != NULL && source->is_finished) return;
    if (list->len > 0) buf_put_u8(list, ' ');
    buf_put(list, name.at, name.len);
}

void feed_stream_finish(struct feed_reader *r, struct feed_stream *source, struct bytes next)
{
    struct mem mem = memory_malloc_allocator();
    struct buf pending_sources = buf_new(&mem);
    struct feed_successor successor;
    struct bytes name;

    source->is_finished = true;
    while (feed_parse_next_successor(&next, &successor)) {
        struct feed_stream *s = feed_reader_find_stream(r, successor.stream);
        pending_sources.len = 0;
        if (s == NULL) {
            while (feed_parse_next_source(&successor.sources, &name))
                append_source_if_unfinished(r, &pending_sources, name);
            feed_reader_add_stream(r, successor.stream, successor.id, buf_bytes(&pending_sources));
            continue;
        }
        for (struct bytes rest = bytes_of_str(s->pending_sources); rest.len > 0;)
            append_source_if_unfinished(r, &pending_sources, feed_pop_word(&rest));
        replace_text(&s->pending_sources, buf_bytes(&pending_sources));
    }
    buf_free(&pending_sources);
}

void feed_reader_drop_unknown_sources(struct feed_reader *r)
{
    struct mem mem = memory_malloc_allocator();
    struct buf sources = buf_new(&mem);

    for (uint32_t i = 0; i < r->n_streams; i++) {
        sources.len = 0;
        for (struct bytes rest = bytes_of_str(r->streams[i]->pending_sources); rest.len > 0;) {
            const struct bytes name = feed_pop_word(&rest);
            if (feed_reader_find_stream(r, name) != NULL)
                append_source_if_unfinished(r, &sources, name);
        }
        replace_text(&r->streams[i]->pending_sources, buf_bytes(&sources));
    }
    buf_free(&sources);
}
