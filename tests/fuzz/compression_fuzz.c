/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decompressor of peer connections. The input is a sequence of blobs, each of
 * which is the body of a COMPRESSED frame. An accepted frame must be within the size limit,
 * and must survive being compressed and decompressed again. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "peer/compression.h"

enum { FRAMES_MAX = 8 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(struct mem *mem, const struct frame *original)
{
    struct compressor *sender = compressor_new(mem);
    struct decompressor *receiver = decompressor_new(mem);
    struct buf body = buf_new(mem), scratch = buf_new(mem);

    compressor_compress(sender, original->kind, BYTES_OF(""), original->body, &body);
    struct frame f = {.kind = FRAME_COMPRESSED, .body = buf_bytes(&body)};
    check(decompressor_decompress(receiver, &f, &scratch) == NULL);
    check(f.kind == original->kind && bytes_equal(f.body, original->body));
    buf_free(&scratch);
    buf_free(&body);
    decompressor_free(receiver);
    compressor_free(sender);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct decompressor *z = decompressor_new(&mem);
    struct cursor in = cursor_of((struct bytes){data, size});
    struct buf scratch = buf_new(&mem);
    struct frame f = {.kind = FRAME_COMPRESSED};

    for (uint32_t i = 0; i < FRAMES_MAX && get_blob(&in, &f.body); i++) {
        if (decompressor_decompress(z, &f, &scratch) != NULL) break;
        check(f.kind == FRAME_BATCH || f.kind == FRAME_PIECE);
        check(f.body.len > 0 && f.body.len <= COMPRESSION_BODY_MAX);
        check_round_trip(&mem, &f);
    }
    buf_free(&scratch);
    decompressor_free(z);
    check(mem.used == 0);
    return 0;
}
