/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the settings of S3 from the environment and the profile files. See config.h. */
#include "backup/objects/s3/config.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/objects/s3/credential_process.h"
#include "backup/objects/s3/text.h"
#include "backup/objects/secret_file.h"
#include "base/text.h"
#include "host/config/text_file.h"
#include "host/os/memory.h"

#define LOWER_CASE_NAME "abcdefghijklmnopqrstuvwxyz0123456789-"
#define ANY_NAME LOWER_CASE_NAME "ABCDEFGHIJKLMNOPQRSTUVWXYZ._"

/* The selected profile, and the files that may define it. */
struct profile {
    struct mem mem;
    const char *name;
    struct buf credentials_file, config_file;
};

static PRINTF_LIKE(2, 3) bool fail(char *error, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(error, OBJECT_ERROR_MAX, format, args);
    va_end(args);
    return false;
}

/* Returns a variable without surrounding white space, or an empty text. */
static struct bytes variable(const char *name)
{
    const char *value = getenv(name);
    struct bytes text = bytes_of_str(value != NULL ? value : "");

    while (text.len > 0 && (text.at[text.len - 1] == '\n' || text.at[text.len - 1] == '\r'))
        text.len--;
    return text_trim(text);
}

static struct bytes first_of(struct bytes a, struct bytes b)
{
    return a.len > 0 ? a : b;
}

/* Copies a value that must be one word of printable ASCII, and so is safe in an HTTP header. */
static bool copy_word(struct bytes value, char *out, size_t size)
{
    for (size_t i = 0; i < value.len; i++)
        if (value.at[i] <= ' ' || value.at[i] >= 0x7f) return false;
    if (value.len >= size) return false;
    memset(out, 0, size);
    memcpy(out, value.at, value.len);
    return true;
}

static bool has_only(const char *text, const char *characters)
{
    return text[0] != 0 && text[strspn(text, characters)] == 0;
}

/* ---- profiles ---- */

static bool read_profile_file(const char *path_variable, const char *name, struct buf *out,
                              char *error)
{
    const char *path = getenv(path_variable), *home = getenv("HOME");
    char default_path[4096];
    bool is_missing;

    if (path == NULL || path[0] == 0) {
        if (home == NULL) return true;
        snprintf(default_path, sizeof default_path, "%s/.aws/%s", home, name);
        path = default_path;
    }
    const char *problem = secret_file_read(path, out, &is_missing);
    return problem == NULL || is_missing || fail(error, "cannot read %s: %s", path, problem);
}

/* Call profile_close() whatever the result. */
static bool profile_open(struct profile *p, char *error)
{
    *p = (struct profile){memory_malloc_allocator(), getenv("AWS_PROFILE"), buf_new(&p->mem),
                          buf_new(&p->mem)};
    if (p->name == NULL || p->name[0] == 0) p->name = "default";
    return read_profile_file("AWS_SHARED_CREDENTIALS_FILE", "credentials", &p->credentials_file,
                             error) &&
           read_profile_file("AWS_CONFIG_FILE", "config", &p->config_file, error);
}

static void profile_close(struct profile *p)
{
    secret_free(&p->credentials_file);
    secret_free(&p->config_file);
}

static struct bytes profile_value(const struct profile *p, const char *name)
{
    const struct bytes config = buf_bytes(&p->config_file);
    struct bytes value = s3_profile_value(buf_bytes(&p->credentials_file), p->name, name);
    char section[256];

    snprintf(section, sizeof section, "profile %s", p->name);
    value = first_of(value, s3_profile_value(config, section, name));
    if (strcmp(p->name, "default") != 0) return value;
    return first_of(value, s3_profile_value(config, p->name, name));
}

/* Returns the endpoint in the profile's section [services NAME], or else in the profile. */
static struct bytes profile_endpoint(const struct profile *p)
{
    const struct bytes name = profile_value(p, "services");
    char section[256];

    snprintf(section, sizeof section, "services %.*s", BYTES_ARGS(name));
    return first_of(s3_profile_value(buf_bytes(&p->config_file), section, "endpoint_url"),
                    profile_value(p, "endpoint_url"));
}

/* ---- the bucket's address ---- */

static bool parse_location(struct s3_config *c, const char *location, char *error)
{
    const char *bucket = location + strnlen(location, sizeof "s3://" - 1);
    const size_t len = strcspn(bucket, "/");
    const char *prefix = bucket + len + strspn(bucket + len, "/");
    char segments[S3_PREFIX_MAX + 1];

    /* The messages omit the location, which may have credentials in it by mistake. */
    if (!copy_word((struct bytes){(const uint8_t *)bucket, len}, c->bucket, sizeof c->bucket) ||
        !has_only(c->bucket, ANY_NAME) || c->bucket[0] == '.')
        return fail(error, "invalid bucket name: expected s3://BUCKET/PREFIX; the server's URL "
                           "belongs in AWS_ENDPOINT_URL");
    if (snprintf(c->prefix, sizeof c->prefix, "%s%s", prefix, prefix[0] != 0 ? "/" : "") >=
        (int)sizeof c->prefix)
        return fail(error, "the prefix after s3://%s/ is too long: at most %d bytes", c->bucket,
                    S3_PREFIX_MAX - 2);
    snprintf(segments, sizeof segments, "/%s", c->prefix);
    if (strstr(segments, "//") != NULL || strstr(segments, "/./") != NULL ||
        strstr(segments, "/../") != NULL || !text_is_printable(bytes_of_str(prefix)))
        return fail(error,
                    "invalid prefix after s3://%s/: expected UTF-8 without '//', '.' or '..'",
                    c->bucket);
    return true;
}

bool s3_location_check(const char *location, char error[OBJECT_ERROR_MAX])
{
    struct s3_config unused;

    return parse_location(&unused, location, error);
}

static bool set_custom_endpoint(struct s3_config *c, struct bytes url, char *error)
{
    while (url.len > 0 && url.at[url.len - 1] == '/')
        url.len--;
    if (!copy_word(url, c->endpoint, sizeof c->endpoint) || strpbrk(c->endpoint, "@?#") != NULL ||
        (!bytes_start_with(url, "http://") && !bytes_start_with(url, "https://")))
        return fail(error, "invalid AWS_ENDPOINT_URL: expected https://HOST[:PORT] or "
                           "http://HOST[:PORT], without credentials");
    snprintf(c->bucket_url, sizeof c->bucket_url, "%s/%s", c->endpoint, c->bucket);
    return true;
}

static void set_aws_endpoint(struct s3_config *c)
{
    const char *domain = strncmp(c->region, "cn-", 3) == 0 ? "amazonaws.com.cn" : "amazonaws.com";

    snprintf(c->endpoint, sizeof c->endpoint, "https://s3.%s.%s", c->region, domain);
    /* The certificate does not cover a host name with more dots. */
    if (has_only(c->bucket, LOWER_CASE_NAME))
        snprintf(c->bucket_url, sizeof c->bucket_url, "https://%s.s3.%s.%s", c->bucket, c->region,
                 domain);
    else
        snprintf(c->bucket_url, sizeof c->bucket_url, "%s/%s", c->endpoint, c->bucket);
}

static bool find_endpoint(struct s3_config *c, const struct profile *p, char *error)
{
    const struct bytes url = first_of(
        first_of(variable("AWS_ENDPOINT_URL_S3"), variable("AWS_ENDPOINT_URL")),
        profile_endpoint(p));
    const struct bytes region = first_of(
        first_of(variable("AWS_REGION"), variable("AWS_DEFAULT_REGION")),
        profile_value(p, "region"));

    if (url.len == 0 && region.len == 0)
        return fail(error, "the S3 server is unknown; set AWS_REGION for Amazon S3, or "
                           "AWS_ENDPOINT_URL for another server");
    if (!copy_word(first_of(region, BYTES_OF("us-east-1")), c->region, sizeof c->region) ||
        !has_only(c->region, ANY_NAME))
        return fail(error, "invalid AWS_REGION: expected a name such as eu-central-1");
    if (url.len > 0) return set_custom_endpoint(c, url, error);
    set_aws_endpoint(c);
    return true;
}

static bool find_attempts_max(struct s3_config *c, const struct profile *p, char *error)
{
    const struct bytes text = first_of(variable("AWS_MAX_ATTEMPTS"),
                                       profile_value(p, "max_attempts"));
    int64_t n = UINT32_MAX;

    if (text.len > 0 && (!parse_i64(text, &n) || n < 1 || n > UINT32_MAX))
        return fail(error, "invalid AWS_MAX_ATTEMPTS: expected a number of at least 1");
    c->attempts_max = (uint32_t)n;
    return true;
}

bool s3_config_load(struct s3_config *out, const char *location, char error[OBJECT_ERROR_MAX])
{
    struct profile p;
    const bool ok = profile_open(&p, error) && parse_location(out, location, error) &&
                    find_endpoint(out, &p, error) && find_attempts_max(out, &p, error);

    profile_close(&p);
    return ok;
}

/* ---- credentials ---- */

static bool set_credentials(struct s3_credentials *out, struct bytes id, struct bytes secret,
                            struct bytes token, const char *source, char *error)
{
    if (id.len == 0 || secret.len == 0)
        return fail(error, "the S3 credentials in %s lack the %s", source,
                    id.len == 0 ? "access key id" : "secret access key");
    if (copy_word(id, out->id, sizeof out->id) &&
        copy_word(secret, out->secret, sizeof out->secret) &&
        copy_word(token, out->token, sizeof out->token))
        return true;
    return fail(error,
                "the S3 credentials in %s are too long, or have spaces or other invalid "
                "characters",
                source);
}

/* Removes quotes and a comment, which people add although AWS' tools would keep them. */
static struct bytes profile_secret(const struct profile *p, const char *name)
{
    struct bytes value = profile_value(p, name);

    for (size_t i = 1; i < value.len; i++)
        if ((value.at[i] == '#' || value.at[i] == ';') &&
            (value.at[i - 1] == ' ' || value.at[i - 1] == '\t'))
            value = text_trim((struct bytes){value.at, i});
    if (value.len >= 2 && (value.at[0] == '"' || value.at[0] == '\'') &&
        value.at[value.len - 1] == value.at[0])
        return (struct bytes){value.at + 1, value.len - 2};
    return value;
}

static bool load_profile_credentials(struct s3_credentials *out, const struct profile *p,
                                     char *error)
{
    const struct bytes id = profile_secret(p, "aws_access_key_id"),
                       secret = profile_secret(p, "aws_secret_access_key"),
                       command = profile_value(p, "credential_process");
    char source[128];

    snprintf(source, sizeof source, "profile '%.100s'", p->name);
    if (id.len > 0 || secret.len > 0)
        return set_credentials(out, id, secret, profile_secret(p, "aws_session_token"), source,
                               error);
    if (command.len == 0)
        return fail(error,
                    "there are no S3 credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, "
                    "or give %s in ~/.aws/credentials keys or a credential_process",
                    source);
    const char *problem = credential_process_run(command, out);
    return problem == NULL ||
           fail(error, "the credential_process of %s %s; run it in a shell to see its messages",
                source, problem);
}

bool s3_credentials_load(struct s3_credentials *out, char error[OBJECT_ERROR_MAX])
{
    const struct bytes id = variable("AWS_ACCESS_KEY_ID"),
                       secret = variable("AWS_SECRET_ACCESS_KEY");
    struct profile p;

    if (id.len > 0 || secret.len > 0)
        return set_credentials(out, id, secret, variable("AWS_SESSION_TOKEN"),
                               "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", error);
    const bool ok = profile_open(&p, error) && load_profile_credentials(out, &p, error);
    profile_close(&p);
    return ok;
}
