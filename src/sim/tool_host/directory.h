/* SPDX-License-Identifier: Apache-2.0 */
/* The temporary directory in which the tools of a run keep their files. */
#pragma once

/* Returns the directory's path, and creates the directory at the first call. The directory is
 * deleted when this process and its tools have ended, even after a crash. */
const char *tool_directory(void);
