/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the change feed's operations (struct feed_type in type.h) for JSON documents. Each
 * change has a path, and its value is JSON text. */
#pragma once

#include "data/type.h"

bool json_feed_translate(const struct effect *e, struct feed_change *c);
extern const struct feed_edits json_feed_edits;
