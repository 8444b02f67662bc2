/* SPDX-License-Identifier: Apache-2.0 */
/* Reads one key of a checkpoint as the effects that create the key in another shard.
 *
 *      key_effects_open(k, &at, &record, false);
 *      while (key_effects_next(k, &out)) ...
 *
 * The effects reproduce everything that later effects depend on: the stored type of a string,
 * list positions, the insertion order of a hash, expired fields and consumer groups. There are
 * no batch effects, so the key is consistent after each effect. Call the functions inside
 * unwind_try(), as checkpoint_reader.h describes. */
#pragma once

#include "store/disk/checkpoint_reader.h"

struct key_effects;

/* Creates a reader that has no key open yet. `temporary` must be a temporary allocator; freeing
 * that allocator frees the reader. */
struct key_effects *key_effects_new(struct checkpoint_reader *from, struct mem *temporary);
/* Starts reading the key with the record `r`. The bytes of both arguments must stay valid
 * until key_effects_next() returns false. With `as_edits`, a type with struct feed_edits (type.h) is read as edits. */
void key_effects_open(struct key_effects *k, const struct data_key *at, const struct item_record *r,
                      bool as_edits);
/* Frees the records that the storage engine's reader still holds but the current key no longer
 * needs. */
void key_effects_release_records(struct key_effects *k);
/* Appends at most one effect, or the next 1 MB of a large value. Returns false if the key is
 * complete. */
bool key_effects_next(struct key_effects *k, struct buf *out);
/* Returns whether a part of the last effect's value has not been appended yet. */
bool key_effects_is_partial(const struct key_effects *k);
