/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the credentials of clients. See password.h. */
#include "context/password.h"

/* Compares in a time that depends only on the length of `given`. */
static bool secrets_equal(struct bytes given, struct bytes secret)
{
    uint32_t differ = given.len != secret.len;

    for (size_t i = 0; i < given.len; i++)
        differ |= (uint32_t)(given.at[i] ^ secret.at[i % secret.len]);
    return differ == 0;
}

bool password_matches(const struct server *s, struct bytes user, struct bytes password)
{
    const struct bytes secret = s->config.password;

    return (secret.len == 0 || secrets_equal(password, secret)) &&
           bytes_equal(user, BYTES_OF("default"));
}
