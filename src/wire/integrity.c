/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the INTEGRITY message. See integrity.h. */
#include "wire/integrity.h"

static size_t count_fields(enum integrity_kind kind)
{
    static const size_t sizes[INTEGRITY_KIND_END] = {
        [INTEGRITY_QUERY] = sizeof(struct integrity_query),
        [INTEGRITY_STATUS] = sizeof(struct integrity_status),
        [INTEGRITY_COMPARE] = sizeof(struct integrity_compare),
        [INTEGRITY_DIGEST] = sizeof(struct integrity_digest),
        [INTEGRITY_ANCHOR_QUERY] = sizeof(struct integrity_anchor_query),
        [INTEGRITY_ANCHOR] = sizeof(struct integrity_anchor),
        [INTEGRITY_REBUILD_QUERY] = sizeof(struct integrity_rebuild),
        [INTEGRITY_REBUILD] = sizeof(struct integrity_rebuild),
    };

    return sizes[kind] / sizeof(uint64_t);
}

void integrity_encode(struct buf *out, const struct integrity_message *m)
{
    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_u64(out, m->id);
    for (size_t i = 0; i < count_fields(m->kind); i++)
        buf_put_varint(out, m->fields[i]);
    if (m->kind == INTEGRITY_ANCHOR) buf_put_blob(out, m->config);
}

static bool has_valid_fields(const struct integrity_message *m)
{
    switch (m->kind) {
    case INTEGRITY_QUERY: return m->query.state < INTEGRITY_STATE_END;
    case INTEGRITY_STATUS:
        return m->status.state < INTEGRITY_STATE_END && m->status.outcome < OUTCOME_END;
    case INTEGRITY_COMPARE: return m->compare.index > 0 && m->compare.outcome < OUTCOME_END;
    case INTEGRITY_DIGEST: return m->digest.progress < DIGEST_PROGRESS_END;
    case INTEGRITY_ANCHOR_QUERY: return m->anchor_query.index > 0;
    case INTEGRITY_ANCHOR: return m->anchor.index > 0 && m->anchor.is_committed <= 1;
    case INTEGRITY_REBUILD_QUERY:
    case INTEGRITY_REBUILD: return true;
    case INTEGRITY_KIND_END: break;
    }
    return false;
}

bool integrity_decode(struct bytes in, struct integrity_message *out)
{
    struct cursor c = cursor_of(in);
    struct integrity_message m = {.fields = {0}};
    uint8_t kind;

    if (!get_u8(&c, &kind) || kind == 0 || kind >= INTEGRITY_KIND_END) return false;
    if (!get_u64(&c, &m.id)) return false;
    m.kind = (enum integrity_kind)kind;
    for (size_t i = 0; i < count_fields(m.kind); i++)
        if (!get_varint(&c, &m.fields[i])) return false;
    if (m.kind == INTEGRITY_ANCHOR && !get_blob(&c, &m.config)) return false;
    if (cursor_remaining(&c) > 0 || !has_valid_fields(&m)) return false;
    *out = m;
    return true;
}
