/* SPDX-License-Identifier: Apache-2.0 */
/* Performs, classifies and retries S3 requests with libcurl. See client.h. */
#include "backup/objects/s3/client.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "backup/objects/s3/curl_library.h"
#include "backup/objects/s3/signature.h"
#include "backup/objects/s3/text.h"
#include "backup/objects/secret_file.h"
#include "base/minmax.h"
#include "host/os/clock.h"
#include "host/os/entropy.h"
#include "host/os/memory.h"
#include "libclient/job_mode.h"
#include "libclient/retry.h"

enum {
    CONNECT_TIMEOUT_S = 10,
    STALL_TIMEOUT_S = 30, /* A transfer fails after this long below STALL_BYTES_S. */
    STALL_BYTES_S = 100,
    POST_STALL_TIMEOUT_S = 600, /* The completion of a multipart upload can take minutes. */
    REPLY_BYTES_MAX = 16 << 20,
    FIRST_PAUSE_MS = 50,
    PAUSE_MAX_MS = 5000,
    CANCEL_CHECK_MS = 50,
    /* A server that has never replied probably has a wrong address, so the retries end sooner. */
    FIRST_CONTACT_MS = 3000,
};

bool s3_client_init(struct s3_client *c, const struct s3_config *config,
                    const struct s3_credentials *credentials, uint32_t retry_ms,
                    bool (*is_interrupted)(void))
{
    const char *problem = "out of memory";

    *c = (struct s3_client){.config = config,
                            .curl = curl_library_load(&problem),
                            .mem = memory_malloc_allocator(),
                            .credentials = *credentials,
                            .retry_ms = retry_ms,
                            .is_interrupted = is_interrupted,
                            .reply.body = buf_new(&c->mem)};
    if (c->curl != NULL) c->handle = c->curl->init();
    if (c->handle == NULL)
        snprintf(c->error, sizeof c->error, "S3 needs libcurl (the package libcurl4): %s", problem);
    return c->handle != NULL;
}

void s3_client_free(struct s3_client *c)
{
    if (c->handle != NULL) c->curl->cleanup(c->handle);
    buf_free(&c->reply.body);
    OPENSSL_cleanse(c, sizeof *c);
}

/* ---- one attempt ---- */

static size_t on_body(char *data, size_t size, size_t n, void *client)
{
    struct buf *body = &((struct s3_client *)client)->reply.body;

    if (body->len + size * n > REPLY_BYTES_MAX) return 0;
    buf_put(body, data, size * n);
    return size * n;
}

/* Copies the value from a header line if the line has this name. */
static void copy_header(const char *line, size_t len, const char *name, char out[S3_VALUE_MAX])
{
    size_t at = strlen(name), n = 0;

    if (len <= at || line[at] != ':' || strncasecmp(line, name, at) != 0) return;
    for (at++; at < len && n + 1 < S3_VALUE_MAX; at++)
        if (line[at] > ' ' || (line[at] == ' ' && n > 0)) out[n++] = line[at];
    out[n] = 0;
}

static size_t on_header(char *line, size_t size, size_t n, void *client)
{
    struct s3_reply *reply = &((struct s3_client *)client)->reply;

    copy_header(line, size * n, "ETag", reply->etag);
    copy_header(line, size * n, "Content-Range", reply->content_range);
    copy_header(line, size * n, S3_WRITER_HEADER, reply->writer);
    copy_header(line, size * n, "x-amz-bucket-region", reply->bucket_region);
    return size * n;
}

static bool is_cancelled(const struct s3_client *c)
{
    if (c->deadline_ms != 0) return clock_ms() > c->deadline_ms;
    return c->is_stopping || (c->is_interrupted != NULL && c->is_interrupted());
}

static int on_progress(void *client, curl_off_t to_receive, curl_off_t received, curl_off_t to_send,
                       curl_off_t sent)
{
    (void)to_receive, (void)received, (void)to_send, (void)sent;
    job_mode_send_heartbeat();
    return is_cancelled(client);
}

static const char *terminated(struct buf *text)
{
    buf_put_u8(text, 0);
    text->len = 0;
    return (const char *)text->at;
}

/* Returns the header that Object Lock requires of an upload, or NULL if OpenSSL has no MD5. More
 * servers know this header than the newer x-amz-checksum- ones. */
static const char *format_checksum_header(struct bytes body, char out[S3_VALUE_MAX])
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    size_t len;

    /* The checksum is no security measure, so it need not come from a FIPS provider. */
    if (!EVP_Q_digest(NULL, "MD5", "-fips", body.at, body.len, digest, &len)) return NULL;
    EVP_EncodeBlock((uint8_t *)stpcpy(out, "Content-MD5: "), digest, (int)len);
    return out;
}

static struct curl_slist *build_headers(struct s3_client *c, const struct s3_request *request,
                                        const char *url)
{
    char checksum[S3_VALUE_MAX];
    const struct s3_unsigned_request unsigned_request = {
        request->method,
        url,
        {request->headers[0], request->headers[1],
         request->method[0] == 'P' ? "Content-Type: application/octet-stream" : NULL,
         strcmp(request->method, "PUT") == 0 ? format_checksum_header(request->body, checksum)
                                             : NULL},
        request->body,
        c->config->region,
        clock_wall().ms / 1000};
    struct buf lines = buf_new(&c->mem);
    struct curl_slist *list = NULL;

    s3_sign_request(&unsigned_request, &c->credentials, &lines);
    for (size_t at = 0; at < lines.len; at += strlen((const char *)lines.at + at) + 1) {
        list = c->curl->list_append(list, (const char *)lines.at + at);
        check(list != NULL);
    }
    secret_free(&lines);
    return list;
}

static void set_connection_options(struct s3_client *c)
{
    const char *ca_bundle = getenv("AWS_CA_BUNDLE");

    c->curl->set(c->handle, CURLOPT_NOSIGNAL, 1L);
    c->curl->set(c->handle, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    c->curl->set(c->handle, CURLOPT_USERAGENT, "sennit");
    c->curl->set(c->handle, CURLOPT_CONNECTTIMEOUT, (long)CONNECT_TIMEOUT_S);
    c->curl->set(c->handle, CURLOPT_LOW_SPEED_TIME, (long)STALL_TIMEOUT_S);
    c->curl->set(c->handle, CURLOPT_LOW_SPEED_LIMIT, (long)STALL_BYTES_S);
    if (ca_bundle != NULL && ca_bundle[0] != 0) c->curl->set(c->handle, CURLOPT_CAINFO, ca_bundle);
    c->curl->set(c->handle, CURLOPT_WRITEFUNCTION, on_body);
    c->curl->set(c->handle, CURLOPT_WRITEDATA, c);
    c->curl->set(c->handle, CURLOPT_HEADERFUNCTION, on_header);
    c->curl->set(c->handle, CURLOPT_HEADERDATA, c);
    c->curl->set(c->handle, CURLOPT_XFERINFOFUNCTION, on_progress);
    c->curl->set(c->handle, CURLOPT_XFERINFODATA, c);
    c->curl->set(c->handle, CURLOPT_NOPROGRESS, 0L);
}

static const char *format_url(const struct s3_client *c, const struct s3_request *request,
                              struct buf *url)
{
    buf_putf(url, "%s", c->config->bucket_url);
    if (request->name != NULL) {
        buf_put_u8(url, '/');
        s3_put_url_encoded(url, bytes_of_str(c->config->prefix), true);
        s3_put_url_encoded(url, bytes_of_str(request->name), true);
    }
    if (request->query != NULL) buf_putf(url, "?%s", request->query);
    return terminated(url);
}

/* libcurl follows no redirects, so the request goes only to the configured endpoint. */
static void set_request_options(struct s3_client *c, const struct s3_request *request,
                                const char *url)
{
    c->curl->set(c->handle, CURLOPT_URL, url);
    if (request->method[0] == 'P') {
        c->curl->set(c->handle, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)request->body.len);
        c->curl->set(c->handle, CURLOPT_POSTFIELDS,
                     request->body.len > 0 ? (const char *)request->body.at : "");
    }
    if (strcmp(request->method, "HEAD") == 0) c->curl->set(c->handle, CURLOPT_NOBODY, 1L);
    if (strcmp(request->method, "POST") == 0 && request->body.len > 0)
        c->curl->set(c->handle, CURLOPT_LOW_SPEED_TIME, (long)POST_STALL_TIMEOUT_S);
    c->curl->set(c->handle, CURLOPT_CUSTOMREQUEST, request->method);
}

static CURLcode perform(struct s3_client *c, const struct s3_request *request)
{
    struct buf text = buf_new(&c->mem);
    const char *url = format_url(c, request, &text);
    struct curl_slist *headers = build_headers(c, request, url);

    c->reply.body.len = 0;
    c->reply = (struct s3_reply){.body = c->reply.body};
    set_connection_options(c);
    c->curl->set(c->handle, CURLOPT_HTTPHEADER, headers);
    set_request_options(c, request, url);
    const CURLcode code = c->curl->perform(c->handle);
    c->curl->get(c->handle, CURLINFO_RESPONSE_CODE, &c->reply.status);
    c->curl->reset(c->handle);
    c->curl->list_free(headers);
    buf_free(&text);
    c->has_reached_server |= c->reply.status != 0;
    return code;
}

/* ---- classifying the result ---- */

enum outcome { SUCCEEDED = 1, TEMPORARY_FAILURE, CREDENTIALS_REFUSED, PERMANENT_FAILURE };

static bool is_one_of(const char *code, const char *list)
{
    char word[S3_VALUE_MAX + 2];

    snprintf(word, sizeof word, " %s ", code);
    return strstr(list, word) != NULL;
}

static enum outcome classify_transfer_error(CURLcode code)
{
    static const CURLcode temporary[] = {CURLE_COULDNT_RESOLVE_HOST, CURLE_COULDNT_RESOLVE_PROXY,
                                         CURLE_COULDNT_CONNECT,      CURLE_SSL_CONNECT_ERROR,
                                         CURLE_OPERATION_TIMEDOUT,   CURLE_PARTIAL_FILE,
                                         CURLE_GOT_NOTHING,          CURLE_SEND_ERROR,
                                         CURLE_RECV_ERROR,           CURLE_SEND_FAIL_REWIND,
                                         CURLE_WEIRD_SERVER_REPLY};

    for (size_t i = 0; i < sizeof temporary / sizeof *temporary; i++)
        if (code == temporary[i]) return TEMPORARY_FAILURE;
    return PERMANENT_FAILURE;
}

static bool is_complete_result(const struct s3_request *request, const struct s3_reply *reply)
{
    struct bytes xml = buf_bytes(&reply->body), content;

    if (request->needs_etag && reply->etag[0] == 0) return false;
    return request->result_tag == NULL || s3_xml_next(&xml, request->result_tag, &content);
}

static enum outcome classify(const struct s3_request *request, struct s3_reply *reply,
                             CURLcode code)
{
    const long status = reply->status;

    if (status == 206 && reply->body.len > 0) return SUCCEEDED;
    if (code != CURLE_OK) return classify_transfer_error(code);
    if (status / 100 == 2 && is_complete_result(request, reply)) return SUCCEEDED;
    s3_xml_text(buf_bytes(&reply->body), "Code", reply->code, sizeof reply->code);
    if (status == 408 || status == 429 || (status >= 500 && status != 501 && status != 507) ||
        (status / 100 == 2 && reply->code[0] == 0) ||
        is_one_of(reply->code, " InternalError SlowDown ServiceUnavailable RequestTimeout "
                               "ConditionalRequestConflict OperationAborted IncompleteBody "
                               "XAmzContentSHA256Mismatch BadDigest Throttling ThrottlingException "
                               "KMS.ThrottlingException RequestThrottled RequestLimitExceeded "
                               "TooManyRequestsException "))
        return TEMPORARY_FAILURE;
    return status == 400 || status == 401 || status == 403 ? CREDENTIALS_REFUSED
                                                           : PERMANENT_FAILURE;
}

/* ---- messages ---- */

enum object_result s3_fail(struct s3_client *c, enum object_result result, const char *name,
                           const char *why)
{
    snprintf(c->error, sizeof c->error, "s3://%s/%s%s %s", c->config->bucket, c->config->prefix,
             name, why);
    return result;
}

/* Appends a text from the server, unless the text repeats a credential. */
static void put_server_text(const struct s3_client *c, const char *text, struct buf *out)
{
    const char *const secrets[] = {c->credentials.id, c->credentials.secret, c->credentials.token};

    for (size_t i = 0; i < sizeof secrets / sizeof *secrets; i++)
        if (secrets[i][0] != 0 && strstr(text, secrets[i]) != NULL) return;
    if (text[0] != 0) buf_putf(out, ": ");
    for (; *text != 0; text++)
        buf_put_u8(out, *text >= ' ' && *text < 0x7f ? (uint8_t)*text : '?');
    if (out->at[out->len - 1] == '.') out->len--;
}

static void put_advice(const struct s3_client *c, struct buf *out)
{
    const struct s3_reply *reply = &c->reply;

    if (reply->bucket_region[0] != 0 && strcmp(reply->bucket_region, c->config->region) != 0) {
        buf_putf(out, "; set AWS_REGION to the bucket's region");
        put_server_text(c, reply->bucket_region, out);
    } else if (is_one_of(reply->code, " NoSuchBucket ")) {
        buf_putf(out, "; create the bucket '%s' first", c->config->bucket);
    } else if (is_one_of(reply->code, " RequestTimeTooSkewed ")) {
        buf_putf(out, "; set this machine's clock");
    } else if (reply->status == 401 || reply->status == 403 ||
               is_one_of(reply->code, " ExpiredToken InvalidToken ")) {
        buf_putf(out, "; check the S3 credentials and their permissions");
    } else if (reply->status / 100 < 4 && reply->code[0] == 0) {
        buf_putf(out, ", but the reply is not one of S3; check AWS_ENDPOINT_URL and AWS_REGION");
    }
}

static void describe_failure(struct s3_client *c, const struct s3_request *request, CURLcode code,
                             uint32_t n_attempts)
{
    const char *action = request->name == NULL                    ? "list"
                         : strcmp(request->method, "GET") == 0    ? "read"
                         : strcmp(request->method, "DELETE") == 0 ? "delete"
                                                                  : "write";
    struct buf text = buf_new(&c->mem);
    char message[256];

    buf_putf(&text, "cannot %s s3://%s/%s%s", action, c->config->bucket, c->config->prefix,
             request->name != NULL ? request->name : "");
    if (n_attempts > 1) buf_putf(&text, " in %u attempts", n_attempts);
    if (code == CURLE_ABORTED_BY_CALLBACK) {
        buf_putf(&text, ": interrupted");
    } else if (code != CURLE_OK) {
        buf_putf(&text, ": the connection to %s failed: %s", c->config->endpoint,
                 c->curl->error_text(code));
    } else {
        buf_putf(&text, ": %s replied with HTTP status %ld", c->config->endpoint, c->reply.status);
        s3_xml_text(buf_bytes(&c->reply.body), "Message", message, sizeof message);
        put_server_text(c, c->reply.code, &text);
        put_server_text(c, message, &text);
        put_advice(c, &text);
    }
    snprintf(c->error, sizeof c->error, "%s", terminated(&text));
    buf_free(&text);
}

/* ---- retries ---- */

/* Returns whether the credentials have changed. */
static bool reload_credentials(struct s3_client *c, bool *has_failed)
{
    struct s3_credentials current;

    *has_failed = !s3_credentials_load(&current, c->error);
    const bool has_changed = !*has_failed && memcmp(&current, &c->credentials, sizeof current) != 0;
    if (has_changed) c->credentials = current;
    OPENSSL_cleanse(&current, sizeof current);
    return has_changed;
}

/* Waits for a random time that doubles with each attempt. Returns false if cancelled. */
static bool pause_after_attempt(const struct s3_client *c, uint32_t n_attempts)
{
    const uint64_t limit_ms = min_u64((uint64_t)FIRST_PAUSE_MS << min_u64(n_attempts, 16),
                                      PAUSE_MAX_MS);
    const uint64_t end_ms = clock_ms() + limit_ms / 2 + entropy_u64() % (limit_ms / 2);

    while (!is_cancelled(c)) {
        if (clock_ms() >= end_ms) return true;
        sleep_ms(CANCEL_CHECK_MS);
    }
    return false;
}

bool s3_send(struct s3_client *c, const struct s3_request *request)
{
    uint64_t first_failure_ms = 0;
    bool has_reloaded = false, has_no_credentials = false;

    for (uint32_t n_attempts = 1;; n_attempts++) {
        CURLcode code = perform(c, request);
        const enum outcome outcome = classify(request, &c->reply, code);
        if (outcome == SUCCEEDED) return true;
        if (outcome == CREDENTIALS_REFUSED && !has_reloaded) {
            has_reloaded = true;
            if (reload_credentials(c, &has_no_credentials)) continue;
            if (has_no_credentials) return false;
        }
        if (first_failure_ms == 0) first_failure_ms = clock_ms();
        const uint64_t limit_ms = c->has_reached_server ? c->retry_ms : FIRST_CONTACT_MS;
        if (outcome == TEMPORARY_FAILURE && n_attempts < c->config->attempts_max &&
            clock_ms() - first_failure_ms < limit_ms) {
            if (pause_after_attempt(c, n_attempts)) continue;
            code = CURLE_ABORTED_BY_CALLBACK;
        }
        describe_failure(c, request, code, n_attempts);
        if (code != CURLE_OK) c->reply.status = 0;
        return false;
    }
}
