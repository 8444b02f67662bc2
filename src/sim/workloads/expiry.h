/* SPDX-License-Identifier: Apache-2.0 */
/* minder - a client that minds deadlines.  It writes keys with one, each key once, and reads them
 * until they are gone: some are to live for so long (PX), some until a time of day (PXAT).
 *
 *   D1  no key is gone before its deadline by the time of the majority, less the skew allowed
 *   D2  none is read for longer than the same after it
 *   D3  once the storm is over no leader holds one for long behind its deadline, read or not
 *
 * That time is the world's own: the plan lets one clock be off by more, and no others.
 */
#pragma once

#include "sim/world/world.h"

struct expiry_client *expiry_client_new(struct world *w); /* NULL: the plan has none */
void expiry_client_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void expiry_client_begin(struct world *w);
void expiry_client_check(struct world *w); /* D3; in the calm */
