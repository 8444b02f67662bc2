/* SPDX-License-Identifier: Apache-2.0 */
/* To "thaw" a frozen memtable is to abandon its checkpoint and merge it back into the current
 * memtable. The next checkpoint then writes only the newest version of each key.
 *
 * A checkpoint that does not fit on the disk could otherwise fail forever, even after its keys have
 * been deleted, because only a checkpoint lets the write-ahead log free space. */
#pragma once

#include "store/store.h"

/* A thaw takes time on the event loop for each frozen key. So a thaw that saves little space waits
 * until the checkpoint has failed this many times in a row for lack of space. */
enum { THAW_FAILURES_MIN = 20 };

/* Returns whether there is a frozen memtable, and a thaw would now save enough disk space. */
bool store_should_thaw(const struct store *s);
/* Thaws the frozen memtable. No job may be running, and the checkpoint must have failed, unless a
 * later FLUSHALL has deleted its keys. */
void store_thaw(struct store *s);
