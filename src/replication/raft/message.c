/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes Raft messages, configurations and the persistent state, and
 * provides helpers for configurations. Numbers are varints in their shortest form, so
 * each value has exactly one valid encoding. An entry's term is stored as its difference
 * from the message's term, which nearly always fits in one byte. */
#include "replication/raft/raft.h"

#include <string.h>

enum { FLAGS_KNOWN = 2 * RAFT_IDLE - 1 };

static bool get_server(struct cursor *c, struct server_id *out)
{
    uint64_t v;

    if (!get_varint(c, &v) || v > UINT32_MAX) return false;
    out->v = (uint32_t)v;
    return true;
}

static void put_message_header(struct buf *out, const struct raft_msg *m)
{
    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_u8(out, m->flags);
    buf_put_varint(out, m->from.v);
    buf_put_varint(out, m->to.v);
    buf_put_varint(out, m->term.v);
    buf_put_varint(out, m->index.v);
    buf_put_varint(out, m->log_term.v);
    buf_put_varint(out, m->commit.v);
    buf_put_varint(out, m->round);
    buf_put_varint(out, m->offset);
    buf_put_varint(out, m->sent_ns);
    buf_put_varint(out, m->echo_ns);
    buf_put_varint(out, m->last.v);
    buf_put_varint(out, m->n_entries);
}

static void put_entry_header(struct buf *out, const struct raft_msg *m, const struct raft_entry *e)
{
    buf_put_varint(out, m->term.v - e->term.v);
    buf_put_u8(out, (uint8_t)e->kind);
    buf_put_varint(out, e->payload.len);
}

void raft_msg_encode(struct buf *out, const struct raft_msg *m)
{
    put_message_header(out, m);
    for (uint32_t i = 0; i < m->n_entries; i++) {
        put_entry_header(out, m, &m->entries[i]);
        buf_put(out, m->entries[i].payload.at, m->entries[i].payload.len);
    }
    buf_put_blob(out, m->data);
}

const struct raft_entry *raft_msg_encode_zero_copy(struct buf *out, const struct raft_msg *m,
                                                   size_t *at)
{
    if (m->n_entries != 1 || m->entries[0].block == NULL) {
        raft_msg_encode(out, m);
        return NULL;
    }
    put_message_header(out, m);
    put_entry_header(out, m, &m->entries[0]);
    *at = out->len;
    buf_put_blob(out, m->data);
    return &m->entries[0];
}

static bool get_entry(struct cursor *c, const struct raft_msg *m, uint32_t nth,
                      struct raft_entry *out)
{
    uint64_t below;
    uint8_t kind;

    if (!get_varint(c, &below) || below > m->term.v) return false;
    if (!get_u8(c, &kind) || kind < RAFT_NOOP || kind > RAFT_CONFIG) return false;
    if (!get_blob(c, &out->payload)) return false;
    out->index.v = m->index.v + 1 + nth;
    out->term.v = m->term.v - below;
    out->block = NULL;
    out->kind = (enum raft_entry_kind)kind;
    return true;
}

bool raft_msg_decode(struct bytes in, struct raft_msg *out, struct raft_entry *entries,
                     uint32_t max)
{
    struct cursor c = cursor_of(in);
    struct raft_msg m = {0};
    uint8_t kind;
    uint64_t n;

    if (!get_u8(&c, &kind) || kind < RAFT_APPEND || kind >= RAFT_MSG_KIND_END) return false;
    if (!get_u8(&c, &m.flags) || m.flags > FLAGS_KNOWN) return false;
    if (!get_server(&c, &m.from) || !get_server(&c, &m.to)) return false;
    if (!get_varint(&c, &m.term.v) || !get_varint(&c, &m.index.v) ||
        !get_varint(&c, &m.log_term.v) || !get_varint(&c, &m.commit.v) ||
        !get_varint(&c, &m.round) || !get_varint(&c, &m.offset) || !get_varint(&c, &m.sent_ns) ||
        !get_varint(&c, &m.echo_ns) || !get_varint(&c, &m.last.v) || !get_varint(&c, &n))
        return false;

    if (n > max || (n > 0 && kind != RAFT_APPEND)) return false;
    if (m.index.v > UINT64_MAX / 2) return false;
    m.kind = (enum raft_msg_kind)kind;
    m.n_entries = (uint32_t)n;
    m.entries = n > 0 ? entries : NULL;
    for (uint32_t i = 0; i < m.n_entries; i++)
        if (!get_entry(&c, &m, i, &entries[i])) return false;
    if (!get_blob(&c, &m.data) || cursor_remaining(&c) > 0) return false;

    *out = m;
    return true;
}

static void put_ids(struct buf *out, const struct server_id *ids, uint16_t n)
{
    buf_put_varint(out, n);
    for (uint16_t i = 0; i < n; i++)
        buf_put_varint(out, ids[i].v);
}

static bool get_ids(struct cursor *c, struct server_id *ids, uint64_t max, uint16_t *out)
{
    uint32_t highest = 0;
    uint64_t n;

    if (!get_varint(c, &n) || n > max) return false;
    *out = (uint16_t)n;
    for (uint16_t i = 0; i < *out; i++) {
        if (!get_server(c, &ids[i]) || ids[i].v == 0) return false;
        /* Search for a duplicate only if this id is not the highest so far. That keeps decoding
         * fast for the meta shard, which has up to 512 members, mostly in ascending order. */
        if (ids[i].v > highest)
            highest = ids[i].v;
        else if (server_ids_contain(ids, i, ids[i]))
            return false;
    }
    return true;
}

struct raft_members raft_config_members(const struct raft_config *c)
{
    return (struct raft_members){
        .version = c->version,
        .n_voters = c->n_voters,
        .n_old = c->n_old,
        .n_learners = c->n_learners,
        .voters = c->voters,
        .old = c->old,
        .learners = c->learners,
        .rules = c->rules,
        .old_rules = c->old_rules,
    };
}

void raft_members_to_config(const struct raft_members *m, struct raft_config *out)
{
    *out = (struct raft_config){
        .version = m->version,
        .n_voters = m->n_voters,
        .n_old = m->n_old,
        .n_learners = m->n_learners,
        .rules = m->rules,
        .old_rules = m->old_rules,
    };
    if (m->n_voters > 0) memcpy(out->voters, m->voters, m->n_voters * sizeof *m->voters);
    if (m->n_old > 0) memcpy(out->old, m->old, m->n_old * sizeof *m->old);
    if (m->n_learners > 0) memcpy(out->learners, m->learners, m->n_learners * sizeof *m->learners);
}

bool raft_members_has_voter(const struct raft_members *m, struct server_id id)
{
    return server_ids_contain(m->voters, m->n_voters, id) ||
           server_ids_contain(m->old, m->n_old, id);
}

bool raft_members_contains(const struct raft_members *m, struct server_id id)
{
    return raft_members_has_voter(m, id) || server_ids_contain(m->learners, m->n_learners, id);
}

/* Returns true if the member lists are consistent. A voter of the new set cannot also be
 * a learner, but a voter of the old set can, during a demotion. There must be at most
 * RAFT_PEERS_MAX distinct members. */
static bool config_is_valid(const struct raft_config *c)
{
    unsigned members = c->n_voters;

    if (c->n_voters == 0 && c->n_old > 0) return false;
    for (uint16_t i = 0; i < c->n_learners; i++)
        if (server_ids_contain(c->voters, c->n_voters, c->learners[i])) return false;
    for (uint16_t i = 0; i < c->n_old; i++)
        members += !server_ids_contain(c->voters, c->n_voters, c->old[i]);
    for (uint16_t i = 0; i < c->n_learners; i++)
        members += !server_ids_contain(c->old, c->n_old, c->learners[i]);
    return members <= RAFT_PEERS_MAX;
}

/* Returns true if the commit quorum size is valid for `n` voters. `commit_quorum` must be 0,
 * meaning a majority, or else at least 2 and less than a majority. */
static bool rules_are_valid(const struct raft_rules *r, uint32_t n)
{
    return r->commit_quorum == 0 || (r->commit_quorum > 1 && r->commit_quorum < n / 2 + 1);
}

bool raft_rules_equal(const struct raft_rules *a, const struct raft_rules *b)
{
    return a->replies_before_commit == b->replies_before_commit && a->ack == b->ack &&
           a->skips_fsync == b->skips_fsync && a->commit_quorum == b->commit_quorum;
}

static void put_rules(struct buf *out, const struct raft_rules *r)
{
    buf_put_u8(out, (uint8_t)(r->replies_before_commit | r->skips_fsync << 1));
    buf_put_u8(out, r->ack);
    buf_put_u8(out, r->commit_quorum);
}

static bool get_rules(struct cursor *c, struct raft_rules *r)
{
    uint8_t bits;

    if (!get_u8(c, &bits) || bits > 3) return false;
    r->replies_before_commit = bits & 1;
    r->skips_fsync = (bits & 2) != 0;
    return get_u8(c, &r->ack) && get_u8(c, &r->commit_quorum);
}

void raft_config_encode(struct buf *out, const struct raft_config *c)
{
    put_rules(out, &c->rules);
    put_rules(out, &c->old_rules);
    put_ids(out, c->voters, c->n_voters);
    put_ids(out, c->old, c->n_old);
    put_ids(out, c->learners, c->n_learners);
    buf_put_varint(out, c->version);
}

bool raft_config_decode_next(struct cursor *in, struct raft_config *out)
{
    struct cursor c = *in;
    struct raft_config config = {0};

    if (!get_rules(&c, &config.rules) || !get_rules(&c, &config.old_rules)) return false;
    if (!get_ids(&c, config.voters, RAFT_VOTERS_MAX, &config.n_voters)) return false;
    if (!get_ids(&c, config.old, RAFT_VOTERS_MAX, &config.n_old)) return false;
    if (!get_ids(&c, config.learners, RAFT_PEERS_MAX, &config.n_learners)) return false;
    if (!get_varint(&c, &config.version)) return false;
    if (!config_is_valid(&config)) return false;
    if (!rules_are_valid(&config.rules, config.n_voters)) return false;
    if (!rules_are_valid(&config.old_rules, config.n_old)) return false;

    *out = config;
    *in = c;
    return true;
}

bool raft_config_decode(struct bytes in, struct raft_config *out)
{
    struct cursor c = cursor_of(in);
    struct raft_config config;

    if (!raft_config_decode_next(&c, &config) || cursor_remaining(&c) > 0) return false;
    *out = config;
    return true;
}

static const uint8_t trust_bits[RAFT_TRUST_END] = {
    [RAFT_TRUST_INTACT] = 0,
    [RAFT_TRUST_REBOOTED] = 3,
    [RAFT_TRUST_REJOINED] = 5,
    [RAFT_TRUST_CORRUPT] = 1,
};

static bool get_trust(struct cursor *c, enum raft_trust *out)
{
    uint8_t bits;

    if (!get_u8(c, &bits)) return false;
    for (enum raft_trust t = 0; t < RAFT_TRUST_END; t++) {
        if (trust_bits[t] != bits) continue;
        *out = t;
        return true;
    }
    return false;
}

void raft_hard_state_encode(struct buf *out, const struct raft_hard_state *s)
{
    buf_put_varint(out, s->term.v);
    buf_put_varint(out, s->vote.v);
    buf_put_u8(out, trust_bits[s->trust]);
    buf_put_u64(out, s->boot_id);
    if (s->digest_result != RAFT_DIGEST_NONE) buf_put_u8(out, (uint8_t)s->digest_result);
}

bool raft_hard_state_decode(struct bytes in, struct raft_hard_state *out)
{
    struct cursor c = cursor_of(in);
    struct raft_hard_state s = {0};
    uint8_t result;

    if (!get_varint(&c, &s.term.v) || !get_server(&c, &s.vote)) return false;
    if (!get_trust(&c, &s.trust)) return false;
    if (!get_u64(&c, &s.boot_id)) return false;
    if (get_u8(&c, &result)) {
        if (result == RAFT_DIGEST_NONE || result >= RAFT_DIGEST_END) return false;
        s.digest_result = (enum raft_digest_result)result;
    }
    if (cursor_remaining(&c) > 0) return false;

    *out = s;
    return true;
}
