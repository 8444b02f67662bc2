/* SPDX-License-Identifier: Apache-2.0 */
/* Parses lists of server addresses. See address_list.h. */
#include "cli/address_list.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "host/net/unix_socket.h"

static const char invalid_address[] = "must be HOST:PORT, such as " DEFAULT_ADDRESS
                                      ", or a path with a slash, such as ./admin.sock";

bool address_is_socket_path(struct bytes text)
{
    return memchr(text.at, '/', text.len) != NULL && memmem(text.at, text.len, "://", 3) == NULL;
}

static const char *parse_socket_path(struct bytes text, struct endpoint *out)
{
    static char problem[PATH_MAX + 128];
    char path[PATH_MAX];
    struct sockaddr_un at;
    int dir_fd; /* Stays open until the process exits, because `at` may refer to it. */

    snprintf(path, sizeof path, "%.*s", BYTES_ARGS(text));
    if (!unix_socket_make_address(path, &at, &dir_fd)) {
        snprintf(problem, sizeof problem, "%s: %s", path, strerror(errno));
        return problem;
    }
    *out = (struct endpoint){.port = 0};
    memcpy(out->host, at.sun_path, sizeof at.sun_path);
    return NULL;
}

const char *address_list_add(struct address_list *list, struct bytes text)
{
    static_assert(LINK_SERVERS_MAX == 256, "the error names the limit");
    if (list->n == LINK_SERVERS_MAX) return "may have at most 256 addresses";
    struct endpoint *address = &list->at[list->n++];
    if (address_is_socket_path(text)) return parse_socket_path(text, address);
    return endpoint_parse(text, address) ? NULL : invalid_address;
}

const char *address_list_parse(struct address_list *list, const char *text)
{
    static const char separators[] = ", \t";
    const char *problem;

    if (address_is_socket_path(bytes_of_str(text)))
        return address_list_add(list, bytes_of_str(text));
    do {
        const size_t len = strcspn(text, separators);
        problem = address_list_add(list, (struct bytes){(const uint8_t *)text, len});
        text += len + strspn(text + len, separators);
    } while (problem == NULL && *text != 0);
    return problem;
}

bool address_list_contains(const struct address_list *list, const struct endpoint *address)
{
    for (const struct endpoint *e = list->at; e < list->at + list->n; e++)
        if (e->port == address->port &&
            (e->port == 0 ? strcmp : strcasecmp)(e->host, address->host) == 0)
            return true;
    return false;
}
