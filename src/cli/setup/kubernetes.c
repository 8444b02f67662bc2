/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the Secrets for packaging/kubernetes/sennit.yaml, whose names this file repeats. */
#include <openssl/evp.h>
#include <stdio.h>

#include "cli/setup/files.h"

enum { PODS = 3, NAMESPACE_MAX = 63 };

static bool is_valid_namespace(const char *name)
{
    const size_t len = strlen(name);

    return len > 0 && len <= NAMESPACE_MAX && name[0] != '-' && name[len - 1] != '-' &&
           strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == len;
}

bool setup_add_pods(struct setup *s)
{
    if (!is_valid_namespace(s->kubernetes_namespace))
        return config_error_set(&s->why,
                                "--kubernetes needs a namespace of 1 to %d lower-case letters, "
                                "digits or inner hyphens, not '%.100s'",
                                NAMESPACE_MAX, s->kubernetes_namespace);
    for (; s->n_hosts < PODS; s->n_hosts++)
        snprintf(s->hosts[s->n_hosts].address, sizeof s->hosts->address,
                 "sennit-%u.sennit-peers.%s.svc", s->n_hosts, s->kubernetes_namespace);
    return true;
}

void setup_put_pod_names(const struct setup *s, struct buf *out)
{
    const char *name = s->kubernetes_namespace;

    buf_putf(out, "*.sennit-peers.%s.svc\n*.sennit-peers.%s.svc.cluster.local\n", name, name);
    buf_putf(out, "sennit\nsennit.%s\nsennit.%s.svc\nsennit.%s.svc.cluster.local\n", name, name,
             name);
}

static bool put_secret_key(struct setup *s, const char *folder, const char *name, void *context)
{
    struct buf *out = context;
    struct bytes content;

    if (!setup_read_file(s, folder, name, &content)) return false;

    buf_putf(out, "  \"%s\": \"", name);
    buf_reserve(out, (content.len + 2) / 3 * 4 + 1);
    out->len += (size_t)EVP_EncodeBlock(out->at + out->len, content.at, (int)content.len);
    buf_putf(out, "\"\n");
    return true;
}

bool setup_write_kubernetes_secrets(struct setup *s)
{
    static const struct {
        const char *name, *folder;
    } secrets[] = {{"sennit", SETUP_PODS_FOLDER},
                   {"sennit-admin", "admin"},
                   {"sennit-app", "app"},
                   {"sennit-monitor", "monitor"}};
    struct buf out = buf_new(s->mem);

    buf_putf(&out, "# `sennit cluster setup` rebuilds this file from the folders beside it.\n");
    for (size_t i = 0; i < sizeof secrets / sizeof *secrets; i++) {
        if (!setup_file_exists(".", secrets[i].folder)) continue;
        buf_putf(&out,
                 "---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: %s\n  namespace: \"%s\"\n"
                 "type: Opaque\ndata:\n",
                 secrets[i].name, s->kubernetes_namespace);
        if (!setup_for_each_entry(s, secrets[i].folder, put_secret_key, &out)) return false;
    }
    return setup_write_file(s, ".", "secret.yaml", buf_bytes(&out), MODE_PRIVATE);
}
