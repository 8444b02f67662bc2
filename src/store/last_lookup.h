/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a caller reuse the hash that a lookup has computed. */
#pragma once

#include "store/store.h"

/* Returns key_position_of() of the key that was last passed to store_find(). */
struct key_position store_last_lookup_position(const struct store *s);
