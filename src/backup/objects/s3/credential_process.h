/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a profile's credential_process, a shell command that prints credentials as JSON. Its error
 * output is discarded, because it may contain credentials. */
#pragma once

#include "backup/objects/s3/config.h"

/* Returns NULL, or a text such as "has failed" that can follow the command's name. */
MUST_USE const char *credential_process_run(struct bytes command, struct s3_credentials *out);
