/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the uniform, sequential and Zipf key distributions. */
#include "cli/bench/keys.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"

static const double theta_default = 0.99;
static const char *const kind_names[] = {
    [KEYS_UNIFORM] = "uniform", [KEYS_ZIPF] = "zipf", [KEYS_SEQUENTIAL] = "sequential"};

bool distribution_parse(struct bytes text, struct key_distribution *out)
{
    char number[DISTRIBUTION_TEXT_MAX];
    char *end;

    for (enum key_distribution_kind kind = KEYS_UNIFORM; kind <= KEYS_SEQUENTIAL; kind++) {
        if (!bytes_equal_str(text, kind_names[kind])) continue;
        *out = (struct key_distribution){kind, kind == KEYS_ZIPF ? theta_default : 0};
        return true;
    }
    if (!bytes_skip_prefix(&text, "zipf:") || text.len == 0 || text.len >= sizeof number)
        return false;
    copy_to_str(number, sizeof number, text);
    const double v = strtod(number, &end);
    if (*end != 0 || !(v > 0 && v <= DISTRIBUTION_THETA_MAX)) return false;
    *out = (struct key_distribution){KEYS_ZIPF, v};
    return true;
}

const char *distribution_format(const struct key_distribution *d, char text[DISTRIBUTION_TEXT_MAX])
{
    if (d->kind == KEYS_ZIPF)
        snprintf(text, DISTRIBUTION_TEXT_MAX, "zipf:%g", d->theta);
    else
        snprintf(text, DISTRIBUTION_TEXT_MAX, "%s", kind_names[d->kind]);
    return text;
}

/* ---- Zipf sampling by rejection-inversion ----
 *
 * Rank k in 1..n must be drawn with a probability proportional to k^-theta. Let A(x) be the
 * integral of t^-theta from 1 to x, which has a closed-form inverse. The sampler draws a uniform
 * value between A(1/2) and A(n + 1/2), inverts it, and rounds to the nearest rank.
 *
 * The area around rank k is slightly larger than k^-theta, so a value in the excess is rejected and
 * drawn again. The area of rank 1 is trimmed to its exact weight, which makes rejections rare. A
 * point at most `accept_distance` below its rank is accepted without the exact test. */

static double zipf_integral(double x, double theta)
{
    const double log_x = log(x), t = (1 - theta) * log_x;

    return fabs(t) < 1e-8 ? log_x * (1 + t / 2) : log_x * expm1(t) / t;
}

static double zipf_integral_inverse(double a, double theta)
{
    const double t = (1 - theta) * a;

    if (fabs(t) < 1e-8) return exp(a * (1 - t / 2));
    return t <= -1 ? INFINITY : exp(a * log1p(t) / t);
}

static uint64_t zipf_next(const struct key_generator *k, struct prng *prng)
{
    const double theta = k->distribution.theta;

    for (;;) {
        const double uniform = (double)(prng_next(prng) >> 11) * 0x1p-53;
        const double a = k->area_last + uniform * (k->area_first - k->area_last);
        const double x = zipf_integral_inverse(a, theta);
        const double rank = fmin(fmax(floor(x + 0.5), 1), (double)k->n);
        if (rank - x <= k->accept_distance ||
            a >= zipf_integral(rank + 0.5, theta) - pow(rank, -theta))
            return (uint64_t)rank - 1;
    }
}

struct key_generator key_generator_new(struct key_distribution distribution, uint64_t n,
                                       uint64_t first)
{
    struct key_generator k = {.distribution = distribution, .n = n, .next = first % n};

    if (distribution.kind == KEYS_ZIPF) {
        k.area_first = zipf_integral(1.5, distribution.theta) - 1;
        k.area_last = zipf_integral((double)n + 0.5, distribution.theta);
        k.accept_distance = 2 - zipf_integral_inverse(zipf_integral(2.5, distribution.theta) -
                                                          pow(2, -distribution.theta),
                                                      distribution.theta);
    }
    return k;
}

uint64_t key_generator_next(struct key_generator *k, struct prng *prng)
{
    if (k->distribution.kind == KEYS_UNIFORM) return prng_below(prng, k->n);
    if (k->distribution.kind == KEYS_ZIPF) return zipf_next(k, prng);
    const uint64_t key = k->next;
    k->next = key + 1 < k->n ? key + 1 : 0;
    return key;
}
