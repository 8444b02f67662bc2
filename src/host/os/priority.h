/* SPDX-License-Identifier: Apache-2.0 */
/* priority - which threads wait for which when there are fewer processors than work. */
#pragma once

/* From now on the calling thread gives way to the loop, and still gets a quarter of a processor that
 * both want: a checkpoint has to keep up with the writes. */
void priority_lower(void);
