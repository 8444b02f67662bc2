/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the limit on the elements of a collection in MODE multi (multi/crdt_collection.h). */
#pragma once

/* Maximum size of an element's name or value in bytes. Every replica may write the element
 * concurrently, and all those versions must fit in one stored value (a cell). */
enum { CRDT_COLLECTION_ELEMENT_MAX = 8 << 20 };
