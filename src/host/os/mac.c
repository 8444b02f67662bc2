/* SPDX-License-Identifier: Apache-2.0 */
/* Computes HMAC-SHA256 with OpenSSL. See mac.h. */
#include "host/os/mac.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>

void hmac_sha256(struct bytes secret, struct bytes message, uint8_t out[MAC_BYTES])
{
    static const uint8_t none[1];
    unsigned len = 0;

    check(secret.len <= INT32_MAX);
    /* An empty HMAC key still needs a non-NULL pointer, because OpenSSL takes NULL to
     * mean "reuse the key of the previous call". */
    const void *key = secret.len > 0 ? secret.at : none;
    check(HMAC(EVP_sha256(), key, (int)secret.len, message.at, message.len, out, &len) != NULL);
    check(len == MAC_BYTES);
}
