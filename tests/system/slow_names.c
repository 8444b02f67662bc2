/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the resolver of a server, through LD_PRELOAD, so that no query leaves the process.
 * "fast.invalid" is 127.0.0.1. A lookup of a name that starts with "slow" never returns, and no
 * other name exists. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **out)
{
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = hints != NULL ? *hints : (struct addrinfo){0};

    if (host != NULL && (numeric.ai_flags & AI_NUMERICHOST) == 0) {
        if (strncmp(host, "slow", 4) == 0) {
            fprintf(stderr, "the lookup of %s hangs\n", host);
            for (;;)
                pause();
        }
        if (strcmp(host, "fast.invalid") == 0) host = "127.0.0.1";
    }
    numeric.ai_flags |= AI_NUMERICHOST;
    return real(host, port, &numeric, out);
}
