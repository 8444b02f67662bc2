/* SPDX-License-Identifier: Apache-2.0 */
/* trouble - what an errno of a file means: in words, what to do about it, and whether it can pass.
 *
 * Every text of the program that tells of one takes its words from here, or from strerror() where
 * that is at hand: nobody knows what "errno 28" is.
 *
 * Passes   something is lacking, and nothing is broken: room, quota, descriptors, memory.
 *          A writer that waits, and then writes again all that it meant to have on disk,
 *          has lost nothing.  After any other error the disk, or the file system, can't
 *          be believed any more.
 */
#pragma once

#include <stdbool.h>

/* The clause of a sentence: "no space is left on the disk".  Known for what calls on files give;
 * any other errno is "an error that it has no name for". */
const char *file_error_text(int error);
const char *file_error_remedy(int error); /* "free space there" */
bool file_error_is_transient(int error);
