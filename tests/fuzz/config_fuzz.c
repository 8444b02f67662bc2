/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the configuration parser. The input is parsed as a config file in any encoding,
 * and its lines are also parsed as flags and as environment variables. The addresses of
 * an accepted input must survive printing and parsing again. A file must survive decoding
 * and encoding, and an edit for CONFIG REWRITE must change only the edited setting. */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "host/config/config_edit.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"

enum { FLAGS_MAX = 64 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct config_problems problems;

static void reset_config(struct config *c)
{
    problems.n_listed = problems.n_errors = problems.n_warnings = 0;
    config_init_defaults(c);
}

static void *heap_resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    (void)size_old;
    if (size_new > 0) return realloc(old, size_new);
    free(old);
    return NULL;
}

static void check_endpoint(const struct endpoint *e)
{
    char text[CONFIG_ENDPOINT_TEXT_MAX];
    struct endpoint back;

    if (e->host[0] == 0) return;
    endpoint_format(e, text);
    check(endpoint_parse(bytes_of_str(text), &back));
    check(strcmp(e->host, back.host) == 0);
    check(e->port == back.port);
}

static void validate_and_check(struct config *c)
{
    check(memchr(c->join, 0, sizeof c->join) != NULL);
    config_derive_and_validate(c, &problems);
    for (unsigned i = 0; i < problems.n_listed; i++)
        check(problems.listed[i].text[0] != 0);
    if (problems.n_errors > 0) return;
    check(c->client.port != 0);
    check(c->peer.port != 0);
    check_endpoint(&c->client);
    check_endpoint(&c->peer);
    check_endpoint(&c->advertise_client);
    check_endpoint(&c->advertise_peer);
}

/* Checks the edit of a file that `c` was read from without errors. */
static void check_edit(const struct config *c, struct bytes text, struct mem *mem)
{
    static struct config after;
    const struct config_change change = {SETTING_MAXCLIENTS, "77",
                                         c->file_hashes[SETTING_MAXCLIENTS]};
    struct buf edited = buf_new(mem);

    check(!config_edit_setting(text, &change, &edited));
    reset_config(&after);
    config_parse_text(&after, buf_bytes(&edited), &problems);
    check(problems.n_errors == 0 && after.clients_max == 77);
    for (enum setting_id id = 0; id < SETTINGS; id++)
        check(id == SETTING_MAXCLIENTS || after.file_hashes[id] == c->file_hashes[id]);
    buf_free(&edited);
}

static void check_as_file(struct config *c, struct bytes file)
{
    struct mem mem = {.resize = heap_resize};
    struct buf encoded = buf_new(&mem);
    uint8_t *decoded = malloc(TEXT_DECODED_BYTES_MAX(file.len));
    struct bytes text = {decoded, 0};

    check(decoded != NULL);
    reset_config(c);
    if (text_file_decode(file, decoded, &text.len) == NULL) {
        check(text.len <= TEXT_DECODED_BYTES_MAX(file.len));
        text_file_encode_like(file, text, &encoded);
        check(bytes_equal(buf_bytes(&encoded), file));
        config_parse_text(c, text, &problems);
        if (problems.n_errors == 0 && text.len < CONFIG_LINE_MAX) check_edit(c, text, &mem);
        validate_and_check(c);
    }
    buf_free(&encoded);
    free(decoded);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct config *c = malloc(sizeof *c);
    uint8_t *file = malloc(size > 0 ? size : 1);
    char *words = malloc(size + 1);
    const char *flags[FLAGS_MAX + 1] = {NULL};
    int n = 0;

    check(c != NULL && file != NULL && words != NULL);
    if (size > 0) memcpy(file, data, size);
    check_as_file(c, (struct bytes){file, size});

    if (size > 0) memcpy(words, data, size);
    words[size] = 0;
    for (char *at = words; at != NULL && n < FLAGS_MAX;) {
        char *end = strchr(at, '\n');
        if (end != NULL) *end++ = 0;
        flags[n++] = at;
        at = end;
    }
    reset_config(c);
    config_parse_args(c, n, flags, &problems);
    validate_and_check(c);
    reset_config(c);
    config_parse_environment(c, flags, &problems);
    validate_and_check(c);

    free(words);
    free(file);
    free(c);
    return 0;
}
