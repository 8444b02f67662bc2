/* SPDX-License-Identifier: Apache-2.0 */
/* Records that a store may have orphan pages, which no key refers to and no sweep frees.
 *
 * Deleting a collection whose record is corrupt leaves orphan pages, because that record held the
 * id of the tree. The flag is an entry of the quarantine list (quarantine.c). The store therefore
 * counts as corrupt, even after a restart, until its data is replaced. */
#pragma once

#include "store/store.h"

/* Adds the quarantine entry that says that the store may have orphan pages. */
void store_flag_orphan_pages(struct store *s);
/* Removes the quarantine entry for orphan pages, if present. The disk space of any orphan pages is
 * not reclaimed. */
void store_accept_orphan_pages(struct store *s);
