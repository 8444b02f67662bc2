/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the server link until src/shard/reshard defines these functions. */
#include "shard/reshard/reshard.h"
__attribute__((weak)) bool shard_reshard_seal(struct shard *s, struct shard_seal *out)
{
    (void)s, (void)out;
    return false;
}
__attribute__((weak)) bool shard_reshard_delete_adopted(struct shard *s)
{
    (void)s;
    return false;
}
__attribute__((weak)) bool shard_reshard_unseal(struct shard *s)
{
    (void)s;
    return false;
}
