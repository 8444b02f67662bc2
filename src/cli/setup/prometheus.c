/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the folder prometheus/. The list of servers is a file of its own, so that adding a host
 * keeps the operator's changes to prometheus.yml, and Prometheus needs no reload. A
 * standby adds a second list to the Prometheus of its source. */
#include <stdio.h>

#include "cli/setup/files.h"

#define FOLDER "prometheus"

static const char configuration[] = "# Paths are relative to this file.\n"
                                    "global:\n"
                                    "  scrape_interval: 15s\n"
                                    "  evaluation_interval: 15s\n"
                                    "alerting:\n"
                                    "  alertmanagers:\n"
                                    "    - static_configs:\n"
                                    "        - targets: [\"localhost:9093\"]\n"
                                    "rule_files:\n"
                                    "  - sennit.rules.yml\n"
                                    "scrape_configs:\n"
                                    "  - job_name: sennit\n"
                                    "    scheme: https\n"
                                    "    tls_config:\n"
                                    "      ca_file: sennit-ca.crt\n"
                                    "    file_sd_configs:\n"
                                    "      - files: [sennit-targets*.yml]\n";

static bool create_configuration(struct setup *s)
{
    if (s->standby_name[0] != 0) return setup_make_folder(s, FOLDER);
    return setup_make_folder(s, FOLDER) && setup_copy_authority(s, FOLDER, "sennit-ca.crt") &&
           setup_write_file(s, FOLDER, "prometheus.yml", bytes_of_str(configuration),
                            MODE_PUBLIC) &&
           setup_write_file(s, FOLDER, "sennit.rules.yml", setup_alert_rules, MODE_PUBLIC);
}

bool setup_write_prometheus(struct setup *s)
{
    const bool is_standby = s->standby_name[0] != 0;
    char name[sizeof "sennit-targets-.yml" + CONFIG_NAME_MAX];
    struct buf targets = buf_new(s->mem);

    if (!setup_file_exists(".", FOLDER) && !create_configuration(s)) return false;
    buf_putf(&targets, "# `sennit cluster setup` replaces this file.\n- targets:\n");
    for (uint32_t i = 0; i < s->n_hosts; i++) {
        buf_putf(&targets, "    - \"");
        setup_put_endpoint(&targets, &s->hosts[i], SETUP_HTTP_PORT);
        buf_putf(&targets, "\"\n");
    }
    /* The alert rules treat each job as one cluster. */
    if (is_standby) buf_putf(&targets, "  labels:\n    job: \"sennit-%s\"\n", s->standby_name);
    snprintf(name, sizeof name, "sennit-targets%s%s.yml", is_standby ? "-" : "", s->standby_name);
    return setup_write_file(s, FOLDER, name, buf_bytes(&targets), MODE_PUBLIC);
}
