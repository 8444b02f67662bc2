/* SPDX-License-Identifier: Apache-2.0 */
/* Samples the keys of deleted data. See garbage_samples.h. */
#include "host/engine/garbage_samples.h"

#include "base/hash.h"

enum { INTERVAL_BYTES_MIN = 64 << 10 };

void garbage_samples_add(struct garbage_samples *s, const struct garbage_sample *sample,
                         uint64_t bytes)
{
    if (s->n == 0) s->interval_bytes = INTERVAL_BYTES_MIN;
    s->unsampled_bytes += bytes;
    if (s->unsampled_bytes < s->interval_bytes) return;
    s->unsampled_bytes %= s->interval_bytes;
    if (s->n == GARBAGE_SAMPLES_MAX) {
        s->n /= 2;
        s->interval_bytes *= 2;
        for (uint32_t i = 0; i < s->n; i++)
            s->at[i] = s->at[2 * i + 1];
    }
    s->at[s->n++] = *sample;
}

/* Returns the index of a random sample whose data the snapshot `serial` lacks, or s->n. */
static uint32_t find_unneeded(const struct garbage_samples *s, uint64_t serial)
{
    const uint32_t start =
        (uint32_t)(hash64((struct bytes){(const uint8_t *)&s->n_taken, sizeof s->n_taken}) >> 33);

    for (uint32_t i = 0; i < s->n; i++)
        if (s->at[(start + i) % s->n].serial <= serial) return (start + i) % s->n;
    return s->n;
}

bool garbage_samples_has_unneeded(const struct garbage_samples *s, uint64_t serial)
{
    return find_unneeded(s, serial) < s->n;
}

bool garbage_samples_take(struct garbage_samples *s, uint64_t serial, struct garbage_sample *out)
{
    const uint32_t i = find_unneeded(s, serial);

    if (i == s->n) return false;
    *out = s->at[i];
    s->at[i] = s->at[--s->n];
    s->n_taken++;
    return true;
}
