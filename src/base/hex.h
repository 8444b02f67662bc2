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
