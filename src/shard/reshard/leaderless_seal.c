/* SPDX-License-Identifier: Apache-2.0 */
/* The seal of a source that has no leader. See leaderless_seal.h. */
#include "shard/reshard/leaderless_seal.h"

/* No replica takes part in exchanges, so no round can begin. */
struct leaderless_seal_status leaderless_seal_status(const struct shard *s)
{
    (void)s;
    return (struct leaderless_seal_status){.is_ready = false};
}
