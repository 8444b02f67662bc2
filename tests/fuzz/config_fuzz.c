/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the configuration parser. The input is parsed as a config file in any encoding,
 * and its lines are also parsed as command-line flags. Each input must be accepted, or
 * refused with an error message. The addresses of an accepted input must survive printing
 * and parsing again. */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "host/config/config.h"
#include "host/config/text_file.h"

enum { FLAGS_MAX = 64 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_text(const struct config_error *why)
{
    check(why->text[0] != 0);
    check(memchr(why->text, 0, sizeof why->text) != NULL);
}

static void check_endpoint(const struct endpoint *e)
{
    char text[CONFIG_ENDPOINT_TEXT];
    struct endpoint back;

    if (e->host[0] == 0) return;
    endpoint_text(e, text);
    check(endpoint_parse(bytes_of_str(text), &back));
    check(strcmp(e->host, back.host) == 0);
    check(e->port == back.port);
}

static void finish(struct config *c, struct config_error *why)
{
    check_endpoint(&c->join);
    if (!config_finish(c, why)) {
        check_text(why);
        return;
    }
    check(c->client.port != 0);
    check(c->peer.port != 0);
    check_endpoint(&c->client);
    check_endpoint(&c->peer);
    check_endpoint(&c->advertise_client);
    check_endpoint(&c->advertise_peer);
}

static void read_file(struct config *c, struct bytes file, struct config_error *why)
{
    uint8_t *text = malloc(PLAIN_ROOM(file.len));
    size_t len = 0;

    check(text != NULL);
    config_default(c);
    if (plain_decode(file, text, &len) == NULL) {
        check(len <= PLAIN_ROOM(file.len));
        if (config_parse_text(c, (struct bytes){text, len}, "fuzz", why))
            finish(c, why);
        else
            check_text(why);
    }
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct config *c = malloc(sizeof *c);
    uint8_t *file = malloc(size > 0 ? size : 1);
    char *words = malloc(size + 1);
    const char *flags[FLAGS_MAX];
    struct config_error why = {{0}};
    int n = 0;

    check(c != NULL && file != NULL && words != NULL);
    if (size > 0) memcpy(file, data, size);
    read_file(c, (struct bytes){file, size}, &why);

    if (size > 0) memcpy(words, data, size);
    words[size] = 0;
    for (char *at = words; at != NULL && n < FLAGS_MAX;) {
        char *end = strchr(at, '\n');
        if (end != NULL) *end++ = 0;
        flags[n++] = at;
        at = end;
    }
    why.text[0] = 0;
    config_default(c);
    if (config_parse_args(c, n, flags, &why))
        finish(c, &why);
    else
        check_text(&why);

    free(words);
    free(file);
    free(c);
    return 0;
}
