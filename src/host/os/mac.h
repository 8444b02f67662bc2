/* SPDX-License-Identifier: Apache-2.0 */
/* Provides HMAC-SHA256, which servers use to prove to each other that they know the
 * cluster secret. */
#pragma once

#include "base/bytes.h"

enum { MAC_BYTES = 32 };

/* Computes the HMAC-SHA256 of `message`, with `secret` as the key. */
void hmac_sha256(struct bytes secret, struct bytes message, uint8_t out[MAC_BYTES]);
