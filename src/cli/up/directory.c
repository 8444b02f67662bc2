/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects the directory of `sennit up`, and checks that its ports are free. */
#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cli/up/up.h"
#include "host/net/port_offer.h"

bool up_server_has_data(const struct local_cluster *up, const struct up_server *s)
{
    char path[PATH_MAX];
    bool found = false;

    up_server_path(up, s, "/wal", path);
    DIR *dir = opendir(path);
    if (dir == NULL) return false;
    for (struct dirent *e; !found && (e = readdir(dir)) != NULL;)
        found = strncmp(e->d_name, "wal-", 4) == 0;
    closedir(dir);
    return found;
}

/* Returns whether a directory entry is a hidden file or was created by `sennit up`, such
 * as "s1", "s1.log" or "certs". */
static bool is_own_dir_entry(const char *name)
{
    const size_t digits = name[0] == 's' ? strspn(name + 1, "0123456789") : 0;

    return name[0] == '.' || strcmp(name, "certs") == 0 ||
           (digits > 0 && (name[1 + digits] == 0 || strcmp(name + 1 + digits, ".log") == 0));
}

void up_write_gitignore(const struct local_cluster *up)
{
    char path[PATH_MAX];
    DIR *dir = opendir(up->dir);
    bool ours = dir != NULL;

    for (struct dirent *e; ours && (e = readdir(dir)) != NULL;)
        ours = is_own_dir_entry(e->d_name);
    if (dir != NULL) closedir(dir);
    snprintf(path, sizeof path, "%.2900s/.gitignore", up->dir);
    FILE *f = ours ? fopen(path, "wxe") : NULL;
    if (f == NULL) return;
    fputs("*\n", f);
    fclose(f);
}

/* Returns whether a loopback port is free. The check is made here because a server's own
 * error would mention flags that `sennit up` does not have. */
static bool port_is_free(uint16_t port)
{
    const struct sockaddr_in at = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const int one = 1, fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    /* Without a socket the port cannot be tested, so assume that the port is free. The
     * servers will report the error if they cannot create sockets either. */
    if (fd < 0) return true;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    const bool taken = bind(fd, (const struct sockaddr *)&at, sizeof at) != 0 &&
                       errno == EADDRINUSE;
    close(fd);
    return !taken;
}

/* Returns whether a port is free. If another server has taken the port as its default HTTP port,
 * first asks that server to release the port. */
static bool port_is_available(uint16_t port)
{
    return port_is_free(port) || (port_offer_request(port) && port_is_free(port));
}

bool up_choose_http_ports(struct local_cluster *up)
{
    for (uint32_t i = 0; i < up->n_servers && !up->http_off; i++) {
        struct up_server *s = &up->servers[i];

        if (up->http_port == 0) {
            const uint16_t port = (uint16_t)(s->port + CONFIG_HTTP_PORT_OFFSET);
            s->http_port = port_is_free(port) ? port : 0;
            continue;
        }
        s->http_port = (uint16_t)(up->http_port + i);
        if (port_is_available(s->http_port)) continue;
        return print_failure("up: port %u is in use; choose other HTTP ports with --http",
                             (unsigned)s->http_port);
    }
    return true;
}

bool up_ports_are_free(const struct local_cluster *up)
{
    for (uint32_t i = 0; i < 3 * up->n_servers; i++) {
        const uint16_t client = up->servers[i / 3].port;
        const uint16_t ports[] = {client, (uint16_t)(client + CONFIG_PEER_PORT_OFFSET),
                                  up_peer_port(up, i / 3)};
        const uint16_t port = ports[i % 3];
        if (port_is_available(port)) continue;
        return print_failure(
            "up: port %u is in use; stop the program that uses it, or choose other "
            "ports with --port (%u servers need that many consecutive client ports, "
            "and peer ports %d higher)",
            port, up->n_servers, CONFIG_PEER_PORT_OFFSET);
    }
    return true;
}
