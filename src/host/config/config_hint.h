/* SPDX-License-Identifier: Apache-2.0 */
/* Advice for a name that is not a setting: either a misspelling, or a redis.conf
 * directive that sennit does not have. */
#pragma once

#include "context/setting.h"

/* Returns the name that is most similar to `word`, for a "did you mean" hint. Returns
 * NULL if no name is similar enough. */
const char *config_find_similar_name(const char *word, const char *const *names, size_t n);
/* Returns the setting that `name` was probably meant to be, or NULL. Case and the
 * difference between '_' and '-' are ignored. */
const struct setting *config_find_similar_setting(struct bytes name);
/* Returns what to do instead of using the Redis directive `name`, or NULL if `name` is
 * not a known directive. Case and the difference between '_' and '-' are ignored. */
const char *config_redis_advice(struct bytes name);
