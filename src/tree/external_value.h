/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the values that are too large for a leaf. Each has its own page number, and the leaf holds
 * a reference to that number (tree.h). Private to src/tree. */
#pragma once

#include "tree/tree.h"

/* Maximum size of two varints, which form the reference to a large value. */
enum { EXTERNAL_REF_BYTES_MAX = 2 * VARINT_MAX };

/* Stores `value` under a new page number. Returns the reference, which is stored in `scratch`. */
struct bytes external_value_put(struct tree *t, struct bytes value,
                                uint8_t scratch[EXTERNAL_REF_BYTES_MAX]);
/* Drops the external value of the leaf entry `e`. */
void external_value_drop(struct tree *t, const struct page_entry *e);
/* Returns an element with the external value of the leaf entry `e`. */
struct tree_element external_value_load(const struct tree *t, const struct page_entry *e);

/* Returns an element with the value of the leaf entry `e`, and without a key. */
static inline struct tree_element element_from_entry(const struct tree *t,
                                                     const struct page_entry *e)
{
    return e->is_external ? external_value_load(t, e) : (struct tree_element){.value = e->value};
}
