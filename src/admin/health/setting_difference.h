/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the settings that should be equal on all servers (setting.is_shared) but differ.
 *
 * Each server lists its values in the INFO field shared_settings, as "name=value,name=value". A
 * server of an older version lacks that field, and is left out of the comparison. The function
 * needs no server state, so the server and `sennit status` share it. */
#pragma once

#include "admin/health/diagnosis.h"
#include "context/setting.h"

/* Returns whether `setting` differs among the `n` servers. If so, replaces `out` with a sentence
 * such as "request-timeout is 5s on s1 and s2, but 10s on s3". */
bool setting_describe_difference(const struct setting *setting,
                                 const struct diagnosis_server *servers, uint32_t n,
                                 struct buf *out);
/* Appends the JSON field "differing_settings". */
void setting_differences_put_json(const struct diagnosis_server *servers, uint32_t n,
                                  struct buf *out);
