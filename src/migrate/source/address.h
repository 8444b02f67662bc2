/* SPDX-License-Identifier: Apache-2.0 */
/* Parses one address of --from, without I/O. The address is HOST:PORT, or a URL:
 *
 *     SCHEME://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]
 *
 * The schemes are redis and valkey, and with TLS rediss and valkeys. The user and the password are
 * percent-encoded. As in redis-cli, a login without ':' is a password. */
#pragma once

#include "host/config/config.h"
#include "host/config/config_load.h"

enum { SOURCE_USER_MAX = 256 };

struct source_address {
    struct endpoint server;
    bool uses_tls;
    char user[SOURCE_USER_MAX + 1]; /* Empty if the address names no user. */
    struct secret password;
    int64_t database; /* -1 if the address names no database. */
};

/* Parses `text`. A URL without a port gets `default_port`. Returns NULL, or an error that quotes no
 * part of the address. */
const char *source_address_parse(struct bytes text, uint16_t default_port,
                                 struct source_address *out);
/* Overwrites with '*' every part of `text` that could be the login of an address, also in a
 * malformed address or in a list of addresses. */
void source_address_hide_login(char *text);
