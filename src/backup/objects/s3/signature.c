/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the canonical form of a request, and its HMAC. See signature.h. */
#include "backup/objects/s3/signature.h"

#include <ctype.h>
#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "backup/objects/secret_file.h"
#include "base/hex.h"

enum { HEADERS_MAX = S3_SIGNED_HEADERS_MAX + 4, DATE_LEN = 8 };

struct url_parts {
    struct bytes host, path, query;
};

static struct bytes text_before(const char *text, const char *ends)
{
    return (struct bytes){(const uint8_t *)text, strcspn(text, ends)};
}

/* The host has no default port, because a proxy may remove that port from the Host header. */
static struct url_parts split_url(const char *url)
{
    const char *host = strstr(url, "://") + 3, *path = host + strcspn(host, "/?");
    const char *query = strchr(path, '?'), *port = url[4] == 's' ? ":443" : ":80";
    struct url_parts parts = {text_before(host, "/?"),
                              path[0] == '/' ? text_before(path, "?") : BYTES_OF("/"),
                              bytes_of_str(query != NULL ? query + 1 : "")};

    if (parts.host.len > strlen(port) && strncmp(path - strlen(port), port, strlen(port)) == 0)
        parts.host.len -= strlen(port);
    return parts;
}

static void put_sha256(struct buf *out, struct bytes content)
{
    uint8_t digest[SHA256_DIGEST_LENGTH];

    SHA256(content.at, content.len, digest);
    hex_encode(out, (struct bytes){digest, sizeof digest});
}

static void put_header(struct buf *lines, struct bytes name, struct bytes value)
{
    for (size_t i = 0; i < name.len; i++)
        buf_put_u8(lines, (uint8_t)tolower(name.at[i]));
    buf_putf(lines, ": %.*s%c", BYTES_ARGS(value), 0);
}

static int compare_header_names(const void *a, const void *b)
{
    return bytes_compare(text_before(*(const char *const *)a, ":"),
                         text_before(*(const char *const *)b, ":"));
}

/* Appends the sorted headers to `canonical`, and their names to `names`. */
static void put_canonical_headers(struct bytes lines, struct buf *canonical, struct buf *names)
{
    const char *sorted[HEADERS_MAX];
    size_t n = 0;

    for (size_t at = 0; at < lines.len; at += strlen(sorted[n++]) + 1) {
        check(n < HEADERS_MAX);
        sorted[n] = (const char *)lines.at + at;
    }
    qsort(sorted, n, sizeof *sorted, compare_header_names);
    for (size_t i = 0; i < n; i++) {
        const int len = (int)strcspn(sorted[i], ":");
        buf_putf(canonical, "%.*s:%s\n", len, sorted[i], sorted[i] + len + 2);
        buf_putf(names, "%s%.*s", i > 0 ? ";" : "", len, sorted[i]);
    }
}

static void replace_with_hmac(struct buf *key, struct bytes text)
{
    uint8_t digest[SHA256_DIGEST_LENGTH];

    check(HMAC(EVP_sha256(), key->at, (int)key->len, text.at, text.len, digest, NULL) != NULL);
    OPENSSL_cleanse(key->at, key->len);
    key->len = 0;
    buf_put(key, digest, sizeof digest);
    OPENSSL_cleanse(digest, sizeof digest);
}

/* Appends the signature of a canonical request. Each part of `scope` derives the next key. */
static void put_signature(struct buf *out, struct bytes canonical, const char *time,
                          const char *scope, const char *secret)
{
    struct buf key = buf_new(out->mem), text = buf_new(out->mem);

    buf_putf(&text, "AWS4-HMAC-SHA256\n%s\n%s\n", time, scope);
    put_sha256(&text, canonical);
    buf_putf(&key, "AWS4%s", secret);
    for (size_t at = 0; at < strlen(scope); at += strcspn(scope + at, "/") + 1)
        replace_with_hmac(&key, text_before(scope + at, "/"));
    replace_with_hmac(&key, buf_bytes(&text));
    hex_encode(out, buf_bytes(&key));
    secret_free(&key);
    buf_free(&text);
}

void s3_sign_request(const struct s3_unsigned_request *request,
                     const struct s3_credentials *credentials, struct buf *lines)
{
    const struct url_parts url = split_url(request->url);
    struct buf canonical = buf_new(lines->mem), names = canonical, body_hash = canonical;
    char time[32], scope[128];
    struct tm utc;

    check(lines->len == 0 && gmtime_r(&(time_t){request->time_s}, &utc) != NULL);
    strftime(time, sizeof time, "%Y%m%dT%H%M%SZ", &utc);
    snprintf(scope, sizeof scope, "%.*s/%s/s3/aws4_request", DATE_LEN, time, request->region);
    put_sha256(&body_hash, request->body);
    for (size_t i = 0; i < S3_SIGNED_HEADERS_MAX; i++) {
        const char *line = request->headers[i];
        if (line != NULL)
            put_header(lines, text_before(line, ":"), bytes_of_str(strchr(line, ':') + 2));
    }
    put_header(lines, BYTES_OF("host"), url.host);
    put_header(lines, BYTES_OF("x-amz-content-sha256"), buf_bytes(&body_hash));
    put_header(lines, BYTES_OF("x-amz-date"), bytes_of_str(time));
    if (credentials->token[0] != 0)
        put_header(lines, BYTES_OF("x-amz-security-token"), bytes_of_str(credentials->token));

    buf_putf(&canonical, "%s\n%.*s\n%s\n", request->method, BYTES_ARGS(url.path),
             (const char *)url.query.at);
    put_canonical_headers(buf_bytes(lines), &canonical, &names);
    buf_putf(&canonical, "\n%.*s\n", BYTES_ARGS(names));
    buf_put(&canonical, body_hash.at, body_hash.len);

    buf_putf(lines,
             "Authorization: AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%.*s, Signature=",
             credentials->id, scope, BYTES_ARGS(names));
    put_signature(lines, buf_bytes(&canonical), time, scope, credentials->secret);
    buf_put_u8(lines, 0);
    secret_free(&canonical);
    buf_free(&names);
    buf_free(&body_hash);
}
