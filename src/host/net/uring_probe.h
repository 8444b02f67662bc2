/* SPDX-License-Identifier: Apache-2.0 */
/* Tests whether this process can use io_uring for sockets.
 *
 * A ring that can be created may still be useless. Linux 5.1 to 5.5 have no SEND and
 * RECV, and a seccomp filter may allow io_uring_setup but not io_uring_enter. So the
 * probe transfers a byte through a ring. A filter may also kill the caller, as systemd's
 * SystemCallFilter does by default. Under a filter, the probe therefore runs in a child
 * process. */
#pragma once

/* Returns whether SEND and RECV work through io_uring, and complete without waiting. */
bool uring_is_usable(void);
