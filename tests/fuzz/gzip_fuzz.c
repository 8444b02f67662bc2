/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the gzip decoder of `sennit import`. The input is a compressed file. The result must
 * not depend on the sizes of the pieces in which the file is read and written. */
#include <stdint.h>

#include "migrate/file/gzip.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { OUTPUT_MAX = 1 << 20, PIECE_MAX = 4096 };

struct outcome {
    uint64_t bytes;
    uLong checksum;
    bool is_complete;
};

static struct outcome decode(struct bytes file, size_t in_step, uint32_t out_step)
{
    struct outcome o = {0};
    struct gzip_decoder d;
    uint8_t out[PIECE_MAX];

    gzip_decoder_init(&d);
    for (size_t at = 0; at < file.len && d.error == NULL && o.bytes < OUTPUT_MAX; at += in_step) {
        struct bytes in = {file.at + at, file.len - at < in_step ? file.len - at : in_step};
        size_t n;
        do {
            n = gzip_decode(&d, &in, out, out_step);
            o.bytes += n;
            o.checksum = crc32(o.checksum, out, (uInt)n);
        } while (n == out_step && o.bytes < OUTPUT_MAX);
        check(in.len == 0 || d.error != NULL || o.bytes >= OUTPUT_MAX);
    }
    o.is_complete = o.bytes < OUTPUT_MAX && gzip_is_complete(&d);
    gzip_decoder_free(&d);
    return o;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct outcome whole = decode((struct bytes){data, size}, size, PIECE_MAX);
    const struct outcome pieces = decode((struct bytes){data, size}, 1 + size % 3, 7);

    check(whole.is_complete == pieces.is_complete);
    check(!whole.is_complete || (whole.bytes == pieces.bytes && whole.checksum == pieces.checksum));
    return 0;
}
