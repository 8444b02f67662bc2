/* SPDX-License-Identifier: Apache-2.0 */
/* entropy - true randomness, for the seed of a life, and the machine's boot id. */
#pragma once

#include <stdint.h>

uint64_t entropy_u64(void);
/* Another number after each start of the machine; 0 if the system does not tell: without /proc,
 * or where a container hides the file.  Then nobody knows whether it is the same boot. */
uint64_t entropy_boot(void);
uint64_t entropy_boot_at(const char *path); /* the same, of such a file */
