/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the address of a bucket and the credentials, where AWS' own tools look for them: in the
 * environment, and then in the profile AWS_PROFILE of ~/.aws/credentials and ~/.aws/config. A
 * profile may name a credential_process. There is no other source, and in particular no instance
 * metadata service.
 *
 * On failure, functions return false and put a message without credentials in `error`. */
#pragma once

#include "backup/objects/object_store.h"

enum { S3_URL_MAX = 1024, S3_PREFIX_MAX = 1024 - OBJECT_NAME_MAX };

struct s3_config {
    char endpoint[S3_URL_MAX];         /* Without a final slash. */
    char bucket_url[S3_URL_MAX + 256]; /* Without a final slash. */
    char bucket[256], region[64];
    char prefix[S3_PREFIX_MAX]; /* Empty, or ends with a slash. */
    uint32_t attempts_max;      /* AWS_MAX_ATTEMPTS, or UINT32_MAX. */
};

struct s3_credentials {
    char id[256], secret[256];
    char token[8192]; /* Empty unless the credentials are temporary. */
};

/* Parses `location`, which is s3://bucket/prefix, and finds the endpoint and the region. */
MUST_USE bool s3_config_load(struct s3_config *out, const char *location,
                             char error[OBJECT_ERROR_MAX]);
/* Checks only the syntax of `location`. */
MUST_USE bool s3_location_check(const char *location, char error[OBJECT_ERROR_MAX]);
/* Reads the current credentials. Any thread may call this function. */
MUST_USE bool s3_credentials_load(struct s3_credentials *out, char error[OBJECT_ERROR_MAX]);
