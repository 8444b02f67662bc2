/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a read of RocksDB's cache from waiting for the disk.
 *
 * RocksDB 7.8 ignores the read tier when it needs a partition of a table's index, and its C API
 * cannot replace the file system. The program therefore defines pread(), which RocksDB then calls
 * instead of the C library's function. */
#pragma once

/* Sets whether the calling thread's calls of pread() fail with EAGAIN. */
void read_guard_set(bool refuses_reads);
