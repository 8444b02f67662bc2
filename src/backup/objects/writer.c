/* SPDX-License-Identifier: Apache-2.0 */
/* Cuts the bytes of an object into frames, and passes those to the backend. */
#include "backup/objects/backend.h"
#include "base/minmax.h"
#include "host/os/entropy.h"

struct object_writer {
    struct object_store *store;
    void *upload;
    bool is_framed;
    bool has_failed, is_finished;
    struct frame_codec codec;
    struct buf content; /* The bytes of the next frame. */
    struct buf encoded; /* Bytes that the backend has not received yet. */
    uint64_t n_frames;
};

static struct object_writer *open_writer(struct object_store *s, const char *name,
                                         enum object_encoding encoding, uint32_t key_age)
{
    check(key_age == 0 || key_age < s->ring.n);
    const struct frame_key *key = s->ring.n > 0 ? &s->ring.keys[key_age] : NULL;
    object_check_name(name);
    check(encoding == OBJECT_FRAMED || (encoding == OBJECT_PLAIN && key == NULL));
    void *upload = s->backend->begin(s, name);
    if (upload == NULL) return NULL;

    struct object_writer *w = mem_alloc(s->mem, sizeof *w);
    *w = (struct object_writer){s, upload, .is_framed = encoding == OBJECT_FRAMED,
                                .content = buf_new(s->mem), .encoded = buf_new(s->mem)};
    if (w->is_framed) {
        struct frame_salt salt;
        for (size_t i = 0; i < sizeof salt.bytes; i += sizeof(uint64_t))
            store_u64le(salt.bytes + i, entropy_u64());
        object_frame_encode_header(&w->codec, key, name, salt, &w->encoded);
    }
    return w;
}

struct object_writer *object_writer_open(struct object_store *s, const char *name,
                                         enum object_encoding encoding)
{
    return open_writer(s, name, encoding, 0);
}

struct object_writer *object_writer_open_with_key(struct object_store *s, const char *name,
                                                  uint32_t key_age)
{
    return open_writer(s, name, OBJECT_FRAMED, key_age);
}

/* Passes the buffered bytes to the backend. */
static bool emit_frame(struct object_writer *w, bool is_last)
{
    if (w->has_failed) return false;
    if (w->is_framed && (w->content.len > 0 || is_last))
        object_frame_encode(&w->codec, w->n_frames++, buf_bytes(&w->content), is_last, &w->encoded);
    const struct bytes bytes = buf_bytes(w->is_framed ? &w->encoded : &w->content);

    w->has_failed = !w->store->backend->append(w->upload, bytes);
    w->content.len = w->encoded.len = 0;
    return !w->has_failed;
}

bool object_write(struct object_writer *w, struct bytes bytes)
{
    check(!w->is_finished);
    while (bytes.len > 0) {
        const size_t len = min_u64(bytes.len, FRAME_CONTENT_MAX - w->content.len);
        buf_put(&w->content, bytes.at, len);
        bytes = (struct bytes){bytes.at + len, bytes.len - len};
        if (w->content.len == FRAME_CONTENT_MAX && !emit_frame(w, false)) return false;
    }
    return !w->has_failed;
}

enum object_result object_writer_flush(struct object_writer *w)
{
    check(!w->is_finished);
    if (!object_store_can_flush(w->store)) return OBJECT_OK;
    if (!emit_frame(w, false)) return OBJECT_FAILED;

    const enum object_result result = w->store->backend->flush(w->upload);
    w->has_failed = result != OBJECT_OK;
    return result;
}

enum object_result object_writer_finish_later(struct object_writer *w)
{
    check(!w->is_finished);
    w->is_finished = true;
    return emit_frame(w, true) ? w->store->backend->finish(w->upload) : OBJECT_FAILED;
}

enum object_result object_writer_finish(struct object_writer *w)
{
    const enum object_result result = object_writer_finish_later(w);
    uint32_t n_pending;
    const enum object_result uploaded = object_store_poll(
        w->store, result == OBJECT_OK ? UINT32_MAX : 0, &n_pending);

    return uploaded != OBJECT_OK ? uploaded : result;
}

void object_writer_close(struct object_writer *w)
{
    if (w == NULL) return;
    w->store->backend->release(w->upload);
    object_frame_codec_free(&w->codec);
    buf_free(&w->content);
    buf_free(&w->encoded);
    mem_free(w->store->mem, w, sizeof *w);
}

enum object_result object_store_put(struct object_store *s, const char *name,
                                    enum object_encoding encoding, struct bytes content)
{
    struct object_writer *w = object_writer_open(s, name, encoding);
    if (w == NULL) return OBJECT_FAILED;

    /* If the write fails, so does object_writer_finish(). */
    const bool is_written = object_write(w, content);
    const enum object_result result = object_writer_finish(w);
    check(is_written || result != OBJECT_OK);
    object_writer_close(w);
    return result;
}
