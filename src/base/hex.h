/* SPDX-License-Identifier: Apache-2.0 */
/* Hexadecimal encoding for binary data that must travel as text, such as session
 * tokens. */
#pragma once

#include "base/buf.h"

/* Appends `in` to `out` as lowercase hexadecimal digits. */
void hex_encode(struct buf *out, struct bytes in);
/* Parses a number of exactly `n_digits` lowercase hexadecimal digits, which is at most 16. */
MUST_USE bool hex_parse_number(struct bytes text, size_t n_digits, uint64_t *out);
/* Decodes lowercase hexadecimal `text` and appends the bytes to `out`. Returns false if
 * the text is malformed; `out` may then hold a partial result. */
MUST_USE bool hex_decode(struct bytes text, struct buf *out);
/* Reads a number of `n_digits` hexadecimal digits in either case, which is at most 8. On failure,
 * the cursor is at the first byte that is not a digit. */
MUST_USE bool hex_read(struct cursor *in, size_t n_digits, uint32_t *out);
