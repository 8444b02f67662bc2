/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the reconnecting cluster connection of link.h, and reads a cluster's layout
 * of keyspaces and shards. */
#include "cli/link.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/hash.h"
#include "base/hex.h"
#include "base/text.h"

void sleep_ms(unsigned ms)
{
    struct timespec left = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};

    nanosleep(&left, NULL);
}

uint64_t clock_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

bool is_code(const struct value *reply, const char *code)
{
    const size_t len = strlen(code);

    return reply->kind == VALUE_ERROR && reply->text.len > len &&
           memcmp(reply->text.at, code, len) == 0 && reply->text.at[len] == ' ';
}

bool is_transient_error(const struct value *reply)
{
    static const char *const codes[] = {"NOLEADER", "NOQUORUM", "UNCERTAIN",  "STALE",
                                        "LOADING",  "TRYAGAIN", "CLUSTERDOWN"};

    for (size_t i = 0; i < sizeof codes / sizeof codes[0]; i++)
        if (is_code(reply, codes[i])) return true;
    return false;
}

/* ---- connecting ---- */

static void lose(struct link *l)
{
    if (l->open) client_close(&l->client);
    l->open = false;
}

/* Identifies this connection as the sennit CLI. A server then accepts CLUSTER commands
 * even if it presents itself to other clients as a standalone Redis. An error reply is
 * ignored, because the next command reveals any real problem. */
static bool say_name(struct link *l)
{
    static const char *const args[] = {"CLIENT", "SETINFO", "LIB-NAME", "sennit"};
    const struct value *reply;

    return client_call(&l->client, 4, args, &reply);
}

static bool say_database(struct link *l)
{
    char number[16];

    snprintf(number, sizeof number, "%u", l->database);
    return link_ask(l, 2, (const char *const[]){"SELECT", number}) != NULL;
}

bool link_to(struct link *l, uint32_t at)
{
    lose(l);
    if (!client_open(&l->client, &l->servers[at], l->timeout_ms, l->target.credentials) ||
        !say_name(l)) {
        snprintf(l->error, sizeof l->error, "%s", l->client.error);
        l->is_denied = l->client.is_denied;
        client_close(&l->client);
        return false;
    }
    l->open = true;
    l->is_denied = false;
    l->at = at;
    if (l->database != 0 && !say_database(l)) lose(l);
    if (l->open && l->prepare != NULL && !l->prepare(l)) lose(l);
    return l->open;
}

static uint32_t server_add(struct link *l, const struct endpoint *e)
{
    uint32_t i = 0;

    while (i < l->n_servers &&
           (l->servers[i].port != e->port || strcmp(l->servers[i].host, e->host) != 0))
        i++;
    if (i == LINK_SERVERS_MAX) return 0;
    if (i == l->n_servers) l->servers[l->n_servers++] = *e;
    return i;
}

/* Parses an IPv6 address and port without brackets, such as "::1:6379", which is how
 * Redis writes them. */
static bool read_bare(struct bytes address, struct endpoint *out)
{
    char text[CONFIG_ENDPOINT_TEXT_MAX];
    size_t colon = address.len;

    while (colon > 0 && address.at[colon - 1] != ':')
        colon--;
    if (colon < 2) return false;
    const int len = snprintf(text, sizeof text, "[%.*s]%.*s", (int)colon - 1,
                             (const char *)address.at, (int)(address.len - colon) + 1,
                             (const char *)address.at + colon - 1);
    return len > 0 && (size_t)len < sizeof text && endpoint_parse(bytes_of_str(text), out);
}

/* Adds the server in one line of CLUSTER NODES ("id host:port@...") to the known
 * servers. */
static void learn_line(struct link *l, struct bytes line)
{
    const uint8_t *space = line.len > 0 ? memchr(line.at, ' ', line.len) : NULL;
    if (space == NULL) return;

    const size_t gone = (size_t)(space - line.at) + 1;
    struct bytes address = {line.at + gone, line.len - gone};
    const uint8_t *mark = address.len > 0 ? memchr(address.at, '@', address.len) : NULL;
    struct endpoint e;
    if (mark == NULL) return;
    address.len = (size_t)(mark - address.at);
    if (endpoint_parse(address, &e) || read_bare(address, &e)) server_add(l, &e);
}

void link_add_servers(struct link *l, struct bytes text)
{
    while (text.len > 0) {
        const uint8_t *end = memchr(text.at, '\n', text.len);
        const size_t len = end == NULL ? text.len : (size_t)(end - text.at);
        learn_line(l, (struct bytes){text.at, len});
        const size_t gone = end == NULL ? len : len + 1;
        text = (struct bytes){text.at + gone, text.len - gone};
    }
}

static bool learn(struct link *l)
{
    static const char *const nodes[] = {"CLUSTER", "NODES"};
    const struct value *reply = link_ask(l, 2, nodes);

    if (reply != NULL) link_add_servers(l, value_text(reply));
    return reply != NULL;
}

bool link_open(struct link *l, const struct target *target, unsigned timeout_ms)
{
    *l = (struct link){
        .target = *target, .servers = {target->server}, .n_servers = 1, .timeout_ms = timeout_ms};
    if (link_to(l, 0)) return learn(l);
    if (!l->is_denied) snprintf(l->error, sizeof l->error, "%s" ADVICE_NO_SERVER, l->client.error);
    return false;
}

void link_close(struct link *l)
{
    lose(l);
}

bool link_reconnect(struct link *l)
{
    const uint32_t first = l->at;

    for (uint32_t i = 0; i < l->n_servers; i++)
        if (link_to(l, (first + i) % l->n_servers)) return true;
    return false;
}

bool link_move(struct link *l, struct bytes address)
{
    struct endpoint e;

    if (!endpoint_parse(address, &e)) {
        snprintf(l->error, sizeof l->error, "a server returned an invalid address");
        return false;
    }
    return link_to(l, server_add(l, &e));
}

/* ---- sending commands ---- */

const struct value *link_call(struct link *l, int n, const char *const *args)
{
    const struct value *reply;

    if (client_call(&l->client, n, args, &reply)) return reply;
    snprintf(l->error, sizeof l->error, "%s: %s", args[0], l->client.error);
    lose(l);
    return NULL;
}

const struct value *link_ask(struct link *l, int n, const char *const *args)
{
    const struct value *reply = link_call(l, n, args);

    if (reply == NULL || reply->kind != VALUE_ERROR) return reply;
    l->is_denied = is_code(reply, "NOAUTH") || is_code(reply, "NOPERM");
    if (is_code(reply, "NOAUTH")) {
        snprintf(l->error, sizeof l->error,
                 "the server requires a password (NOAUTH); see --password-file and "
                 "--user");
        return NULL;
    }
    snprintf(l->error, sizeof l->error, "%s: %.*s", args[0], (int)reply->text.len,
             (const char *)reply->text.at);
    return NULL;
}

/* ---- reading the keyspaces and shards ---- */

static bool odd_reply(struct link *l, const char *what)
{
    snprintf(l->error, sizeof l->error,
             "unexpected reply to %s; the server may run an incompatible version", what);
    return false;
}

/* Returns whether a field of KEYSPACE INFO only follows from REGIONS, so that KEYSPACE
 * CREATE would refuse the field as an option. */
static bool follows_from_regions(const struct value *info, const char *option)
{
    return value_text(value_of(info, "REGIONS")).len > 0 &&
           (strcmp(option, "REPLICAS") == 0 || strcmp(option, "LEARNERS") == 0);
}

/* Converts a KEYSPACE INFO reply to the options of KEYSPACE CREATE, such as "MODE raft
 * REPLICAS 3". A SCRIPT value is hex-encoded. Returns false if the reply is malformed. */
bool link_policy_read(const struct value *info, struct buf *out)
{
    static const char *const options[] = {"MODE",     "REPLICAS",  "LEARNERS", "REGIONS",
                                          "SURVIVE",  "SHARDS",    "ACK",      "DURABILITY",
                                          "FAILOVER", "READ",      "MAXLAG",   "CONFLICT",
                                          "STRICT",   "MAXMEMORY", "EVICT",    "DATABASE"};

    out->len = 0;
    for (size_t i = 0; i < sizeof options / sizeof options[0]; i++) {
        const struct bytes v = value_text(value_of(info, options[i]));
        if (v.len == 0 || follows_from_regions(info, options[i])) continue;
        if (memchr(v.at, ' ', v.len) != NULL) return false;
        buf_putf(out, "%s%s %.*s", out->len > 0 ? " " : "", options[i], (int)v.len,
                 (const char *)v.at);
    }
    const struct bytes script = value_text(value_of(info, "SCRIPT"));
    if (script.len > 0) {
        buf_putf(out, " SCRIPT ");
        hex_encode(out, script);
    }
    return out->len > 0 && out->len <= MANIFEST_POLICY_MAX;
}

/* Records that the layout is changing because of the keyspace `name`. Returns false. */
static bool note_change(struct link *l, struct bytes name)
{
    snprintf(l->error, sizeof l->error, "keyspace %.*s is being created or dropped; try again",
             (int)name.len, (const char *)name.at);
    l->is_layout_changing = true;
    return false;
}

/* Returns whether `info`, the result of link_ask() for KEYSPACE INFO, describes an active
 * keyspace. */
static bool is_active(struct link *l, const struct value *info, const char *name)
{
    if (info == NULL)
        return strstr(l->error, "NOKEYSPACE ") != NULL && note_change(l, bytes_of_str(name));
    const struct bytes state = value_text(value_of(info, "state"));
    return state.len == 0 || bytes_equal(state, BYTES_OF("active")) ||
           note_change(l, bytes_of_str(name));
}

static bool keyspaces_read(struct link *l, struct manifest *m)
{
    static const char *const list[] = {"KEYSPACE", "LIST"};
    const struct value *names = link_ask(l, 2, list);
    if (names == NULL) return false;
    if (names->kind != VALUE_ARRAY) return odd_reply(l, "KEYSPACE LIST");

    for (uint32_t i = 0; i < names->n; i++) {
        const struct bytes name = value_text(value_at(names, i));
        if (name.len == 0 || name.len > MANIFEST_NAME_MAX) return odd_reply(l, "KEYSPACE LIST");
        manifest_add_keyspace(m, name, (struct bytes){NULL, 0});
    }
    struct buf policy = buf_new(m->mem);
    bool good = true;
    for (uint32_t i = 0; good && i < m->n_keyspaces; i++) {
        struct manifest_keyspace_entry *k = &m->keyspaces[i];
        const char *const info[] = {"KEYSPACE", "INFO", k->name};
        const struct value *reply = link_ask(l, 3, info);
        good = is_active(l, reply, k->name) &&
               (link_policy_read(reply, &policy) || odd_reply(l, "KEYSPACE INFO"));
        if (good) manifest_put_policy(m, k, buf_bytes(&policy));
    }
    buf_free(&policy);
    return good;
}

static bool slots_of(struct bytes text, uint32_t *first, uint32_t *last)
{
    const uint8_t *dash = text.len > 0 ? memchr(text.at, '-', text.len) : NULL;
    int64_t a, b;

    if (dash == NULL) return false;
    const size_t len = (size_t)(dash - text.at);
    if (!parse_i64((struct bytes){text.at, len}, &a)) return false;
    if (!parse_i64((struct bytes){dash + 1, text.len - len - 1}, &b)) return false;
    if (a < 0 || a > b || b >= SLOTS) return false;
    *first = (uint32_t)a;
    *last = (uint32_t)b;
    return true;
}

static int64_t integer_of(const struct value *row, const char *name)
{
    const struct value *v = value_of(row, name);

    return v != NULL && v->kind == VALUE_INTEGER ? v->integer : -1;
}

bool row_is_authoritative(const struct value *row)
{
    const struct bytes role = value_text(value_of(row, "role"));

    return bytes_equal(role, BYTES_OF("leader")) || bytes_equal(role, BYTES_OF("site")) ||
           bytes_equal(role, BYTES_OF("acceptor"));
}

/* Adds one SHARD LIST row to the manifest. Relies on the rows of a shard being
 * consecutive. */
static bool row_read(struct link *l, const struct value *row, struct manifest *m)
{
    const struct bytes keyspace = value_text(value_of(row, "keyspace"));
    const int64_t shard = integer_of(row, "shard"), keys = integer_of(row, "keys");
    const uint32_t at = manifest_keyspace(m, keyspace);
    struct manifest_shard *s = m->n_shards == 0 ? NULL : &m->shards[m->n_shards - 1];

    if (bytes_equal(keyspace, BYTES_OF("(meta)"))) return true;
    /* Only the staging keyspace of a resharding has a '~' in its name. */
    if (keyspace.len > 0 && memchr(keyspace.at, '~', keyspace.len) != NULL) return true;
    if (shard < 0 || shard > UINT32_MAX) return odd_reply(l, "SHARD LIST");
    if (at == m->n_keyspaces) return note_change(l, keyspace);
    if (s == NULL || s->shard != (uint32_t)shard) {
        s = manifest_add_shard(m);
        s->shard = (uint32_t)shard;
        s->keyspace = at;
        if (!slots_of(value_text(value_of(row, "slots")), &s->slot_first, &s->slot_last))
            return odd_reply(l, "SHARD LIST");
    }
    const int64_t epoch = integer_of(row, "epoch"), term = integer_of(row, "term");
    if (row_is_authoritative(row) && epoch >= 0 && term >= 0)
        s->term.v = term_of_epoch((uint32_t)epoch).v | (uint64_t)term;
    if (row_is_authoritative(row) && keys > 0 && (uint64_t)keys > s->keys) s->keys = (uint64_t)keys;
    return true;
}

/* Returns whether the shards of each keyspace add up to all hash slots. */
static bool covers_all_slots(struct link *l, const struct manifest *m)
{
    for (uint32_t k = 0; k < m->n_keyspaces; k++) {
        uint32_t slots = 0;
        for (uint32_t i = 0; i < m->n_shards; i++)
            if (m->shards[i].keyspace == k)
                slots += m->shards[i].slot_last - m->shards[i].slot_first + 1;
        if (slots == SLOTS) continue;
        snprintf(l->error, sizeof l->error,
                 "the server did not list all shards of keyspace %s; try again",
                 m->keyspaces[k].name);
        l->is_layout_changing = true;
        return false;
    }
    return true;
}

static bool read_layout(struct link *l, struct mem *mem, struct manifest *out)
{
    static const char *const shards[] = {"SHARD", "LIST"};

    l->is_layout_changing = false;
    *out = manifest_new(mem);
    const bool known = keyspaces_read(l, out);
    const struct value *rows = known ? link_ask(l, 2, shards) : NULL;
    bool good = rows != NULL && rows->kind == VALUE_ARRAY;
    const struct value *row = good ? rows + 1 : NULL;
    for (uint32_t i = 0; good && i < rows->n; i++, row += row->span)
        good = row_read(l, row, out);
    good = good && covers_all_slots(l, out);
    if (!good) manifest_free(out);
    return good;
}

bool link_layout(struct link *l, struct mem *mem, struct manifest *out)
{
    /* KEYSPACE DROP may wait 10 seconds for an unreachable shard. */
    enum { RETRY_MS = 20000, PAUSE_MS = 100 };
    const uint64_t began_ms = clock_ms();

    while (!read_layout(l, mem, out)) {
        if (!l->is_layout_changing || clock_ms() - began_ms >= RETRY_MS) return false;
        sleep_ms(PAUSE_MS);
    }
    return true;
}
