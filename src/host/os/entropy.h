/* SPDX-License-Identifier: Apache-2.0 */
/* Provides random numbers from the kernel, which seed each run of the server, and the
 * machine's boot id. */
#pragma once

#include <stdint.h>

/* Returns 64 random bits from the kernel. */
uint64_t entropy_u64(void);
/* Returns a number that changes whenever the machine reboots. Returns 0 if the boot id is
 * unavailable, because /proc is not mounted or a container hides the file. The server
 * then cannot rule out a reboot. */
uint64_t entropy_boot_id(void);
/* Returns a hash of the boot id in the file `path`, or 0 if the file has no valid id. */
uint64_t entropy_boot_id_from_file(const char *path);
