/* SPDX-License-Identifier: Apache-2.0 */
/* Reads PEM files. See pem_file.h. */
#include "host/tls/pem_file.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/config/text_file.h"
#include "host/os/allocation.h"

#define DASHES "-----"
#define BEGIN DASHES "BEGIN "
#define END DASHES "END "

enum { LABEL_MAX = 64 };

struct pem_reader {
    const char *path;
    struct config_error *why;
    char *text; /* The decoded file, as a C string. */
    size_t text_bytes;
    const char *rest; /* The text after the current block. */
    unsigned n_blocks;
    bool failed;
    /* The current block: its label, such as CERTIFICATE, and the text between its
     * markers. */
    char label[LABEL_MAX];
    struct bytes body;
};

/* Sets the error to the file's path and `cause`, and returns false. */
static bool set_pem_error(struct pem_reader *r, const char *cause)
{
    r->failed = true;
    ERR_clear_error();
    return config_error_set(r->why, "%.400s %s", r->path, cause);
}

/* ---- the file ---- */

static bool set_pem_errno_error(struct pem_reader *r, int error)
{
    struct stat st;
    char cause[256];
    const int len = snprintf(cause, sizeof cause, "cannot be read: %s", strerror(error));

    if (error == EACCES && stat(r->path, &st) == 0)
        snprintf(cause + len, sizeof cause - (size_t)len,
                 " (owner id %u, mode %04o; this process has user id %u)", (unsigned)st.st_uid,
                 (unsigned)(st.st_mode & 07777), (unsigned)geteuid());
    return set_pem_error(r, cause);
}

/* Reads the open file into `raw`, which holds PEM_FILE_MAX + 1 bytes. */
static bool read_regular_file(struct pem_reader *r, int fd, uint8_t *raw, size_t *len)
{
    struct stat st;

    if (fstat(fd, &st) != 0) return set_pem_errno_error(r, errno);
    if (S_ISDIR(st.st_mode)) return set_pem_error(r, "is a directory; name a PEM file in it");
    if (!S_ISREG(st.st_mode)) return set_pem_error(r, "is a pipe or a device; use a regular file");
    while (*len <= PEM_FILE_MAX) {
        const ssize_t n = read(fd, raw + *len, PEM_FILE_MAX + 1 - *len);
        if (n == 0) return *len > 0 || set_pem_error(r, "is empty");
        if (n < 0 && errno != EINTR) return set_pem_errno_error(r, errno);
        if (n > 0) *len += (size_t)n;
    }
    return set_pem_error(r, "is too large: at most 1 MB");
}

static bool decode_pem_text(struct pem_reader *r, struct bytes raw)
{
    size_t len = 0;

    if (raw.len > 1 && raw.at[0] == 0x30 && raw.at[1] >= 0x77 && raw.at[1] <= 0x83 &&
        !text_is_printable(raw))
        return set_pem_error(r, "is in a binary format such as DER or PKCS #12; convert it to PEM");
    r->text_bytes = TEXT_DECODED_BYTES_MAX(raw.len) + 1;
    r->rest = r->text = OPENSSL_zalloc(r->text_bytes);
    exit_unless_allocated(r->text);
    return text_file_decode(raw, (uint8_t *)r->text, &len) == NULL ||
           set_pem_error(r, "is not a PEM file, or is half-written: it is not valid text");
}

/* Reads the whole file. O_NONBLOCK keeps open() from waiting for the writer of a FIFO. */
static bool pem_reader_open(struct pem_reader *r)
{
    const int fd = open(r->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    size_t len = 0;

    if (fd < 0) return set_pem_errno_error(r, errno);
    uint8_t *raw = OPENSSL_malloc(PEM_FILE_MAX + 1);
    exit_unless_allocated(raw);
    const bool ok = read_regular_file(r, fd, raw, &len) &&
                    decode_pem_text(r, (struct bytes){raw, len});
    close(fd);
    OPENSSL_clear_free(raw, len);
    return ok;
}

/* ---- blocks ---- */

static bool set_pem_block_error(struct pem_reader *r, const char *fault)
{
    char cause[128];

    snprintf(cause, sizeof cause, "is half-written or corrupt: PEM block %u %s", r->n_blocks,
             fault);
    return set_pem_error(r, cause);
}

/* Returns whether the last line of `text` is only the start of a BEGIN marker. */
static bool ends_with_partial_marker(const char *text)
{
    struct bytes rest = bytes_of_str(text), line, last = BYTES_OF("");

    while (text_next_line(&rest, &line))
        if (text_trim(line).len > 0) last = text_trim(line);
    return last.len > 0 && last.len <= strlen(BEGIN) && memcmp(last.at, BEGIN, last.len) == 0;
}

/* Advances to the next block. Returns false at the end of the file and after an error. */
static bool pem_reader_next_block(struct pem_reader *r)
{
    char end_marker[LABEL_MAX + sizeof END DASHES];

    if (r->failed) return false;
    const char *begin = strstr(r->rest, BEGIN), *end = strstr(r->rest, END);
    r->n_blocks++;
    if (end != NULL && (begin == NULL || end < begin))
        return set_pem_block_error(r, "has no BEGIN line");
    if (begin == NULL)
        return ends_with_partial_marker(r->rest) && set_pem_block_error(r, "is incomplete");

    const char *label = begin + strlen(BEGIN);
    const size_t label_len = strcspn(label, "-\r\n");
    if (label_len >= LABEL_MAX || strncmp(label + label_len, DASHES, strlen(DASHES)) != 0)
        return set_pem_block_error(r, "is incomplete");
    snprintf(r->label, sizeof r->label, "%.*s", (int)label_len, label);
    snprintf(end_marker, sizeof end_marker, END "%s" DASHES, r->label);

    const char *body = label + label_len + strlen(DASHES);
    end = strstr(body, DASHES);
    if (end == NULL || strncmp(end, end_marker, strlen(end_marker)) != 0)
        return set_pem_block_error(r, "has no END line");
    r->body = (struct bytes){(const uint8_t *)body, (size_t)(end - body)};
    r->rest = end + strlen(end_marker);
    return true;
}

/* Returns the current block in the strict layout that OpenSSL reads. An empty line is
 * kept only after the headers of an encrypted key. */
static BIO *normalize_pem_block(const struct pem_reader *r)
{
    BIO *out = BIO_new(BIO_s_secmem());
    struct bytes rest = r->body, line;
    bool after_header = false;

    exit_unless_allocated(out);
    BIO_printf(out, BEGIN "%s" DASHES "\n", r->label);
    while (text_next_line(&rest, &line)) {
        line = text_trim(line);
        if (line.len == 0) continue;
        const bool is_header = memchr(line.at, ':', line.len) != NULL;
        if (after_header && !is_header) BIO_puts(out, "\n");
        BIO_write(out, line.at, (int)line.len);
        BIO_puts(out, "\n");
        after_header = is_header;
    }
    BIO_printf(out, END "%s" DASHES "\n", r->label);
    return out;
}

static bool label_ends_with(const struct pem_reader *r, const char *suffix)
{
    const size_t len = strlen(r->label), n = strlen(suffix);

    return len >= n && strcmp(r->label + len - n, suffix) == 0;
}

/* ---- certificates and keys ---- */

struct passphrase {
    const char *text;
    bool was_needed;
};

/* Supplies the passphrase to OpenSSL, which would otherwise prompt on the terminal. */
static int passphrase_callback(char *out, int out_bytes, int is_writing, void *ctx)
{
    struct passphrase *p = ctx;
    const size_t len = p->text != NULL ? strlen(p->text) : 0;

    (void)is_writing;
    p->was_needed = true;
    if (len == 0 || len > (size_t)out_bytes) return -1;
    memcpy(out, p->text, len);
    return (int)len;
}

static void parse_and_add_certificate(struct pem_reader *r, STACK_OF(X509) * all)
{
    BIO *block = normalize_pem_block(r);
    X509 *certificate = PEM_read_bio_X509_AUX(block, NULL, passphrase_callback,
                                              &(struct passphrase){0});

    BIO_free(block);
    if (certificate == NULL)
        set_pem_block_error(r, "is not a valid certificate");
    else if (sk_X509_push(all, certificate) == 0)
        exit_unless_allocated(NULL);
}

STACK_OF(X509) * pem_certificates_read(const char *path, struct config_error *why)
{
    struct pem_reader r = {.path = path, .why = why};
    STACK_OF(X509) *all = sk_X509_new_null();

    exit_unless_allocated(all);
    pem_reader_open(&r);
    while (pem_reader_next_block(&r)) {
        if (label_ends_with(&r, "CERTIFICATE")) parse_and_add_certificate(&r, all);
        /* Refuse a revocation list. Ignoring it would accept certificates that the operator has
         * revoked. */
        if (label_ends_with(&r, "CRL"))
            set_pem_error(&r, "contains a revocation list, which sennit does not support");
    }
    if (!r.failed && sk_X509_num(all) == 0)
        set_pem_error(&r, "contains no certificate (no line " BEGIN "CERTIFICATE" DASHES ")");
    OPENSSL_clear_free(r.text, r.text_bytes);
    if (!r.failed) return all;
    pem_certificates_free(all);
    return NULL;
}

void pem_certificates_free(STACK_OF(X509) * certificates)
{
    sk_X509_pop_free(certificates, X509_free);
}

static EVP_PKEY *parse_private_key(struct pem_reader *r, const char *text)
{
    struct passphrase passphrase = {.text = text};
    BIO *block = normalize_pem_block(r);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(block, NULL, passphrase_callback, &passphrase);

    BIO_free(block);
    if (key != NULL) return key;
    if (!passphrase.was_needed)
        set_pem_block_error(r, "is not a valid private key for TLS");
    else if (text == NULL)
        set_pem_error(r, "has an encrypted key; decrypt it with `openssl pkey`");
    else if (text[0] == 0)
        set_pem_error(r, "has an encrypted key; set tls-key-file-pass, or tls-peer-key-file-pass "
                         "for the key of tls-peer-cert-file");
    else
        set_pem_error(r,
                      "cannot be decrypted: the passphrase is wrong; check tls-key-file-pass, or "
                      "tls-peer-key-file-pass for the key of tls-peer-cert-file");
    return NULL;
}

EVP_PKEY *pem_key_read(const char *path, const char *passphrase, struct config_error *why)
{
    struct pem_reader r = {.path = path, .why = why};
    EVP_PKEY *key = NULL;

    pem_reader_open(&r);
    while (key == NULL && pem_reader_next_block(&r))
        if (label_ends_with(&r, "PRIVATE KEY")) key = parse_private_key(&r, passphrase);
    if (!r.failed && key == NULL) set_pem_error(&r, "contains no private key");
    OPENSSL_clear_free(r.text, r.text_bytes);
    return key;
}
