/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the frames of backup objects, and the parsers of S3's replies and credentials.
 *
 * The input is decoded as an object. It is then used as the payload of a frame with valid
 * checksums, so that it reaches the cipher and the decompressor. Finally it is encoded as the
 * content of a frame, which must decode to the same bytes, and must not decode after one bit has
 * changed. Each step runs with and without a key. */
#include "backup/objects/frame.h"
#include "backup/objects/s3/text.h"
#include "base/hash.h"
#include "mem_test_alloc.h"

enum { INPUT_MAX = 1 << 16 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns whether `in` is a whole object, and appends the content of its valid frames. */
static bool decode_object(const struct frame_key *key, struct bytes in, struct buf *out)
{
    struct frame_codec codec;
    struct frame_extent extent = {FRAME_HEADER_BYTES, false};
    bool ok = object_frame_decode_header(&codec, out->mem, key, "name", in) == FRAME_OK;

    for (uint64_t number = 0; ok && !extent.is_last; number++) {
        const size_t before = out->len;
        in = (struct bytes){in.at + extent.stored_bytes, in.len - extent.stored_bytes};
        ok = object_frame_decode(&codec, number, in, &extent, out) == FRAME_OK;
        check(out->len - before <= (ok ? FRAME_CONTENT_MAX : 0));
        check(!ok || extent.stored_bytes <= in.len);
    }
    object_frame_codec_free(&codec);
    return ok;
}

static void decode_as_payload(struct mem *mem, const struct frame_key *key, struct bytes payload)
{
    struct buf object = buf_new(mem), content = buf_new(mem);
    struct frame_codec codec;

    object_frame_encode_header(&codec, key, "name", (struct frame_salt){{0}}, &object);
    buf_put(&object, "\x54\x2a\x4d\x18\x10\0\0\0", 8);
    buf_put_u32(&object, (uint32_t)payload.len | UINT32_C(1) << 31);
    const struct bytes prefix = {object.at + FRAME_HEADER_BYTES, object.len - FRAME_HEADER_BYTES};
    buf_put_u32(&object, (uint32_t)hash64_seed(prefix, codec.checksum_seed));
    buf_put_u64(&object, hash64_seed(payload, codec.checksum_seed));
    buf_put(&object, payload.at, payload.len);
    check(!decode_object(key, buf_bytes(&object), &content) || key == NULL);
    object_frame_codec_free(&codec);
    buf_free(&object);
    buf_free(&content);
}

static void check_round_trip(struct mem *mem, const struct frame_key *key, struct bytes input)
{
    struct buf object = buf_new(mem), content = buf_new(mem);
    struct frame_codec codec;

    object_frame_encode_header(&codec, key, "name", (struct frame_salt){{1}}, &object);
    object_frame_encode(&codec, 0, input, true, &object);
    check(decode_object(key, buf_bytes(&object), &content));
    check(bytes_equal(buf_bytes(&content), input));

    const uint64_t bit = hash64(input) % (object.len * 8);
    object.at[bit / 8] ^= (uint8_t)(1 << bit % 8);
    check(object_frame_looks_like_header(buf_bytes(&object)));
    check(!decode_object(key, buf_bytes(&object), &content));
    object_frame_codec_free(&codec);
    buf_free(&object);
    buf_free(&content);
}

static void parse_s3_texts(struct bytes input)
{
    struct mem mem = mem_for_test();
    char text[32];

    check(s3_xml_text(input, "Key", text, sizeof text) || text[0] == 0);
    check(strlen(text) < sizeof text);
    check(s3_json_text(input, "Key", text, sizeof text, &mem) || text[0] == 0);
    check(strlen(text) < sizeof text && strpbrk(text, "\r\n") == NULL);
    check(s3_profile_value(input, "default", "key").len <= input.len);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct frame_key key = {{7}};
    const struct frame_key *const keys[] = {NULL, &key};
    const struct bytes input = {data, size};
    struct mem mem = mem_for_test();

    if (size > INPUT_MAX) return 0;
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        struct buf content = buf_new(&mem);
        (void)decode_object(keys[i], input, &content);
        buf_free(&content);
        decode_as_payload(&mem, keys[i], input);
        check_round_trip(&mem, keys[i], input);
    }
    parse_s3_texts(input);
    check(mem.used == 0);
    return 0;
}
