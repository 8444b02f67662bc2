/* SPDX-License-Identifier: Apache-2.0 */
/* Explains the errno of a failed file operation: what it means, what the operator should
 * do, and whether the error is transient.
 *
 * Messages about file errors take their wording from here or from strerror(), so that
 * none of them prints a bare number such as "errno 28".
 *
 * An error is transient if a resource is lacking (disk space, quota, descriptors or
 * memory) and nothing is broken. A writer that waits and then repeats all its writes
 * loses nothing. After any other error, the disk or the file system can no longer be
 * trusted. */
#pragma once

/* Returns a description of the error for use inside a sentence, such as "no space is left
 * on the disk". An errno that file operations do not produce gets a generic text. */
const char *file_error_text(int error);
/* Returns what the operator should do about the error, such as "free some disk space". */
const char *file_error_remedy(int error);
/* Returns whether the error is only a lack of resources, so that a retry is safe. */
bool file_error_is_transient(int error);
