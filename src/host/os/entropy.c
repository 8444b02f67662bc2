/* SPDX-License-Identifier: Apache-2.0 */
/* Reads random numbers and the boot id from the kernel. See entropy.h. */
#include "host/os/entropy.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

/* getrandom(2) never returns fewer bytes than requested for a request as small as 8
 * bytes. A signal can interrupt the call only early after boot. */
uint64_t entropy_u64(void)
{
    uint64_t v;

    for (;;) {
        if (getrandom(&v, sizeof v, 0) == (ssize_t)sizeof v) return v;
        if (errno == EINTR) continue;
        perror("getrandom");
        abort();
    }
}

/* Returns whether the text is a real boot id. Some sandboxes show only zeros, which are
 * the same after every boot. */
static bool is_real_boot_id(const char *text)
{
    return strspn(text, "0123456789abcdefABCDEF-\n") == strlen(text) &&
           strpbrk(text, "123456789abcdefABCDEF") != NULL;
}

uint64_t entropy_boot_id_from_file(const char *path)
{
    char text[64] = "";
    FILE *file = fopen(path, "re");
    uint64_t v = 0;

    if (file == NULL) return 0;
    if (fgets(text, sizeof text, file) != NULL && is_real_boot_id(text))
        for (const char *c = text; *c != 0; c++)
            if (*c > ' ') v = v * 1099511628211U + (uint8_t)*c;
    (void)fclose(file);
    return v;
}

/* The file boot_id holds a random UUID that the kernel generates at each boot; see
 * proc(5). */
uint64_t entropy_boot_id(void)
{
    return entropy_boot_id_from_file("/proc/sys/kernel/random/boot_id");
}
