/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit cert`, which creates and shows certificates. */
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/text.h"
#include "cli/cert/issue.h"
#include "cli/cli.h"
#include "host/tls/certificate.h"
#include "host/tls/pem_file.h"

static const struct subcommand subcommands[] = {
    {"ca", 0, 0, "ca [--dir DIR] [--days N] [--overwrite]", "create a certificate authority",
     "  Writes DIR/ca.crt, which all servers and clients need, and DIR/ca.key, which\n"
     "  only `sennit cert` needs. Anyone who has ca.key can pose as a server or client.\n"
     "\n"
     "example:\n"
     "  sennit cert ca --dir certs\n"},
    {"server", 1, CLI_ARGS_MAX, "server NAME [HOST...] [--dir DIR] [--days N] [--overwrite]",
     "issue a server's certificate",
     "  Writes DIR/NAME.crt and DIR/NAME.key. List every host name and address by\n"
     "  which clients or other servers reach the server. Without a HOST, NAME is the\n"
     "  host name. The certificate also covers localhost, 127.0.0.1 and ::1.\n"
     "\n"
     "example: issue a certificate, and renew it later\n"
     "  sennit cert server s1 db1.example.com 10.0.0.1\n"
     "  sennit cert server s1 db1.example.com 10.0.0.1 --overwrite\n"},
    {"client", 1, 2, "client NAME [URI] [--dir DIR] [--days N] [--overwrite]",
     "issue a client's certificate",
     "  Writes DIR/NAME.crt and DIR/NAME.key. NAME is the certificate's common name.\n"
     "  With the setting tls-auth-clients-user, NAME or URI is the client's user.\n"
     "\n"
     "example:\n"
     "  sennit cert client app\n"},
    {"show", 1, CLI_ARGS_MAX, "show FILE...", "describe the certificates in PEM files",
     "  Exit codes: 0 all certificates are valid now; 1 a file cannot be read, or a\n"
     "  certificate has expired or is not valid yet.\n"
     "\n"
     "example:\n"
     "  sennit cert show certs/s1.crt\n"},
};

static const struct subcommand_table subcommand_table = {
    "cert", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --dir DIR                directory of the authority and the new files\n"
    "                           (default certs)\n"
    "  --days N                 lifetime (default 365, and 3650 for an authority)\n"
    "  --overwrite              replace existing files\n",
    "example: create an authority and a certificate, and start a server with TLS\n"
    "  sennit cert ca\n"
    "  sennit cert server s1 localhost\n"
    "  sennit server --tls-cert-file certs/s1.crt --tls-key-file certs/s1.key \\\n"
    "      --tls-ca-cert-file certs/ca.crt\n"};

/* ---- showing ---- */

static const char *certificate_usage_text(X509 *c)
{
    const bool is_server = X509_check_purpose(c, X509_PURPOSE_SSL_SERVER, 0) == 1;
    const bool is_client = X509_check_purpose(c, X509_PURPOSE_SSL_CLIENT, 0) == 1;

    if (X509_check_ca(c) != 0) return "authority";
    if (is_server) return is_client ? "server and client" : "server only";
    return is_client ? "client only" : "not for TLS";
}

static void print_certificate(X509 *c)
{
    const int64_t left_s = certificate_expiry(c) - time(NULL);

    printf("  subject  %s\n", certificate_subject(c).at);
    printf("  issuer   %s\n", certificate_issuer(c).at);
    printf("  usage    %s\n", certificate_usage_text(c));
    if (X509_get_ext_by_NID(c, NID_subject_alt_name, -1) >= 0)
        printf("  covers   %s\n", certificate_alternative_names(c).at);
    printf("  serial   %s\n", certificate_serial(c).at);
    printf("  expires  %s", certificate_format_time(certificate_expiry(c)).at);
    if (left_s >= 2 * (int64_t)DAY_S)
        printf(" (in %lld days)", (long long)((left_s + DAY_S / 2) / DAY_S));
    printf("\n");
}

/* Prints the certificates in a file, and returns the exit code. */
static int show_certificate_file(const char *path)
{
    struct config_error why;
    STACK_OF(X509) *all = pem_certificates_read(path, &why);
    int code = 0;

    if (all == NULL) return print_problem("%s", why.text);
    for (int i = 0; i < sk_X509_num(all); i++) {
        if (sk_X509_num(all) == 1)
            printf("%s\n", path);
        else
            printf("%s, certificate %d of %d\n", path, i + 1, sk_X509_num(all));
        print_certificate(sk_X509_value(all, i));
        fflush(stdout);
        if (!certificate_check_dates(sk_X509_value(all, i), path, &why))
            code = print_problem("%s", why.text);
    }
    pem_certificates_free(all);
    return code;
}

/* ---- creating ---- */

static void print_next_step(const struct cert_request *r)
{
    const char *dir = r->dir, *name = r->name;

    if (r->kind == CERT_AUTHORITY)
        printf("\nKeep %s/ca.key secret, and do not copy it to the servers.\n"
               "Next, issue a certificate for each server:\n"
               "  sennit cert server NAME HOST... --dir %s\n",
               dir, dir);
    else if (r->kind == CERT_SERVER)
        printf("\nNext, copy these three files to the server, and add to its config "
               "file:\n"
               "  tls-cert-file = %s/%s.crt\n"
               "  tls-key-file = %s/%s.key\n"
               "  tls-ca-cert-file = %s/ca.crt\n",
               dir, name, dir, name, dir);
    else
        printf("\nNext, connect with the certificate:\n"
               "  redis-cli --tls --cacert %s/ca.crt --cert %s/%s.crt --key %s/%s.key\n",
               dir, dir, name, dir, name);
}

static int run_create_subcommand(const struct cert_request *r)
{
    struct config_error why;
    char path[PATH_MAX];

    if (!cert_request_check(r, &why)) return usage_error("cert: %s", why.text);
    if (!cert_issue(r, &why)) return print_problem("%s", why.text);
    snprintf(path, sizeof path, "%s/%s.crt", r->dir, r->name != NULL ? r->name : "ca");
    printf("created %.*s.key and ", (int)strlen(path) - 4, path);
    const int code = show_certificate_file(path);
    print_next_step(r);
    return code;
}

/* Fills in the kind, the name and the hosts from the positional arguments. */
static void parse_cert_arguments(const struct arg_list *words, struct cert_request *r)
{
    if (strcmp(words->items[0], "ca") == 0) return;
    r->kind = strcmp(words->items[0], "server") == 0 ? CERT_SERVER : CERT_CLIENT;
    r->name = words->items[1];
    const int first_host = r->kind == CERT_SERVER && words->n == 2 ? 1 : 2;
    r->hosts = words->items + first_host;
    r->n_hosts = (size_t)(words->n - first_host);
}

int command_cert(int n, const char *const *args)
{
    struct cert_request request = {.kind = CERT_AUTHORITY, .dir = "certs"};
    const char *days_text = NULL;
    const struct cli_option options[] = {
        {"--dir", .value = &request.dir, .value_hint = "a directory"},
        {"--days", .value = &days_text, .value_hint = "a number"},
        {"--overwrite", .flag = &request.overwrite},
        {0}};
    struct arg_list words;
    int64_t days = 0;

    if (print_subcommand_help_if_requested(&subcommand_table, n, args)) return 0;
    int code = cli_parse_args("cert", options, NULL, n, args, &words);
    if (code != 0 || find_subcommand(&subcommand_table, &words) == NULL) return 2;
    if (strcmp(words.items[0], "show") == 0) {
        for (int i = 1; i < words.n; i++)
            code |= show_certificate_file(words.items[i]);
        return code;
    }
    if (days_text != NULL &&
        (!parse_count_or_duration(bytes_of_str(days_text), DAY_S * UINT64_C(1000000000), &days) ||
         days < 1 || days > CERT_DAYS_MAX))
        return usage_error("cert: --days must be a number from 1 to %d, not '%s'", CERT_DAYS_MAX,
                           days_text);
    request.days = (unsigned)days;
    parse_cert_arguments(&words, &request);
    return run_create_subcommand(&request);
}
