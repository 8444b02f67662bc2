/* SPDX-License-Identifier: Apache-2.0 */
/* Suggests settings for unknown names. See config_hint.h. */
#include "host/config/config_hint.h"

#include <string.h>

#include "base/text.h"

enum { NEAR_MAX = 48 };

/* Directives of redis.conf, as glob patterns separated by spaces. The first match
 * counts. */
static const struct {
    const char *patterns, *advice;
} redis_directives[] = {
    {"bind port host", "set the host and port together in the setting `client`, such as "
                       "127.0.0.1:6379"},
    {"requirepass password", "put the password in a file, and set `password-file`"},
    {"masterauth masteruser cluster-secret",
     "put the servers' shared secret in a file, and set `cluster-secret-file`"},
    {"protected-mode", "a server without a password listens only on loopback, unless "
                       "`insecure` is set"},
    {"replicaof slaveof", "set `join` to the peer address of a server of the cluster"},
    {"cluster-announce-* replica-announce-* slave-announce-*",
     "set `advertise-client` and `advertise-peer`"},
    {"cluster-port", "set the host and port together in the setting `peer`"},
    {"tls-port", "remove it; TLS uses the `client` address once `tls-cert-file` is set"},
    {"tls-replication tls-cluster", "set `tls-peers`"},
    {"tls-client-*",
     "remove it; a server also presents `tls-cert-file` to other servers"},
    {"tls-ca-cert-dir", "put the authorities in one file, and set `tls-ca-cert-file`"},
    {"tls-cipher* tls-dh-* tls-prefer-* tls-session-*",
     "remove it; sennit uses only ciphers with forward secrecy, and resumes no sessions"},
    {"cluster-enabled", "sennit is always a cluster; `present` selects what clients see"},
    {"appendfsync", "remove it; the DURABILITY option of each keyspace decides when "
                    "writes are synced"},
    {"save append* aof-* auto-aof-* no-appendfsync-* rdb* dbfilename stop-writes-*",
     "remove it; sennit always keeps a write-ahead log and checkpoints in `data`"},
    {"min-replicas-* min-slaves-* replica-* slave-* repl-* cluster-node-timeout "
     "cluster-config-file cluster-replica-* cluster-require-* cluster-allow-* "
     "cluster-migration-*",
     "remove it; replication is configured per keyspace, with `sennit keyspace`"},
    {"maxmemory-policy maxmemory-samples maxmemory-eviction-* lfu-*",
     "remove it; sennit never evicts keys"},
    {"daemonize supervised pidfile",
     "remove it; sennit always runs in the foreground, for systemd or a container"},
    {"logfile syslog-*", "remove it; sennit logs to standard error"},
    {"include", "a config file cannot include another config file"},
    {"databases", "remove it; there are always 16 databases"},
    {"timeout", "remove it; idle connections are never closed"},
    {"tcp-* unixsocket* hz dynamic-hz io-threads* lazyfree-* active* *-max-listpack-* "
     "*-max-ziplist-* set-max-intset-* list-compress-* hll-* stream-node-* jemalloc-* "
     "oom-score-* disable-thp always-show-logo *proc-title* locale-collate acl* user "
     "rename-command loadmodule enable-* latency-tracking*",
     "remove it; sennit has no equivalent"},
};

/* Returns the Levenshtein distance, or SIZE_MAX if a word is longer than NEAR_MAX. */
static size_t distance(const char *a, const char *b)
{
    const size_t n = strlen(a), m = strlen(b);
    size_t row[NEAR_MAX + 1];

    if (n > NEAR_MAX || m > NEAR_MAX) return SIZE_MAX;
    for (size_t j = 0; j <= m; j++)
        row[j] = j;
    for (size_t i = 1; i <= n; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= m; j++) {
            size_t best = diagonal + (a[i - 1] != b[j - 1]);
            if (row[j] + 1 < best) best = row[j] + 1;
            if (row[j - 1] + 1 < best) best = row[j - 1] + 1;
            diagonal = row[j];
            row[j] = best;
        }
    }
    return row[m];
}

const char *config_nearest(const char *word, const char *const *names, size_t n)
{
    const char *nearest = NULL;
    /* Suggest only names whose edit distance is below this limit. A less similar name
     * would be a confusing hint. */
    size_t best = strlen(word) / 3 + 2;

    for (size_t i = 0; i < n; i++) {
        const size_t d = distance(word, names[i]);
        if (d >= best) continue;
        best = d;
        nearest = names[i];
    }
    return nearest;
}

/* Writes `name` in lower case and with '-' for '_'. Returns false if the name is empty or
 * too long to be a setting. */
static bool normalize(struct bytes name, char out[NEAR_MAX + 1])
{
    if (name.len == 0 || name.len > NEAR_MAX) return false;
    for (size_t i = 0; i < name.len; i++) {
        const uint8_t c = name.at[i];
        out[i] = (char)(c == '_' ? '-' : c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c);
    }
    out[name.len] = 0;
    return true;
}

const struct setting *config_nearest_setting(struct bytes name)
{
    const char *names[2 * SETTINGS];
    char word[NEAR_MAX + 1];
    size_t n = 0;

    if (!normalize(name, word)) return NULL;
    const struct setting *same = setting_find(bytes_of_str(word));
    if (same != NULL && same->is_flag) return same;
    for (size_t i = 0; i < SETTINGS; i++)
        if (settings[i].is_flag) names[n++] = settings[i].name;
    for (size_t i = 0; i < SETTINGS; i++)
        if (settings[i].is_flag && settings[i].redis != NULL)
            names[n++] = settings[i].redis;
    const char *nearest = config_nearest(word, names, n);
    return nearest != NULL ? setting_find(bytes_of_str(nearest)) : NULL;
}

const char *config_redis_advice(struct bytes name)
{
    char word[NEAR_MAX + 1];

    if (!normalize(name, word)) return NULL;
    const struct setting *same = setting_find(bytes_of_str(word));
    if (same != NULL && same->is_flag) return NULL;
    for (size_t i = 0; i < sizeof redis_directives / sizeof redis_directives[0]; i++) {
        for (const char *at = redis_directives[i].patterns; *at != 0;) {
            const struct bytes pattern = {(const uint8_t *)at, strcspn(at, " ")};
            if (glob_match(pattern, bytes_of_str(word)))
                return redis_directives[i].advice;
            at += pattern.len + (at[pattern.len] == ' ');
        }
    }
    return NULL;
}
