/* SPDX-License-Identifier: Apache-2.0 */
/* Translates XADD, XTRIM, XDELEX and XACKDEL. See translate.h.
 *
 * Since Redis 8.2, these commands take a "policy" for the references that consumer groups
 * have to a deleted entry. KEEPREF is the behavior of XDEL. DELREF also removes the entry
 * from every group's pending entries. ACKED deletes only entries that every group has read
 * and acknowledged. The result depends on the stream's groups, so a script computes it. */
#include "base/text.h"
#include "migrate/apply/translate.h"

/* ARGV is the policy, followed by `ids ID...`, `ack GROUP ID...`, `maxlen N` or
 * `minid ID`. */
static const char delete_script[] =
    "local key, policy, what = KEYS[1], ARGV[1]:lower(), ARGV[2]:lower()\n"
    "if redis.call('EXISTS', key) == 0 then return end\n"
    "local function padded(id)\n"
    "  local ms, seq = id:match('^(%d+)-?(%d*)$')\n"
    "  return ('0'):rep(20 - #ms) .. ms .. ('0'):rep(20 - #seq) .. seq\n"
    "end\n"
    "local groups = {}\n"
    "for _, fields in ipairs(redis.call('XINFO', 'GROUPS', key)) do\n"
    "  groups[fields[2]] = padded(fields[8])\n"
    "end\n"
    "local function release(id)\n"
    "  for name, last in pairs(groups) do\n"
    "    if policy == 'delref' then redis.call('XACK', key, name, id) end\n"
    "    if policy == 'acked' and (last < padded(id) or\n"
    "        #redis.call('XPENDING', key, name, id, id, 1) > 0) then return false end\n"
    "  end\n"
    "  return true\n"
    "end\n"
    "if what == 'ids' or what == 'ack' then\n"
    "  for i = what == 'ids' and 3 or 4, #ARGV do\n"
    "    local id = ARGV[i]:find('-') and ARGV[i] or ARGV[i] .. '-0'\n"
    "    if (what == 'ids' or redis.call('XACK', key, ARGV[3], id) == 1) and release(id) "
    "then\n"
    "      redis.call('XDEL', key, id)\n"
    "    end\n"
    "  end\n"
    "  return\n"
    "end\n"
    "local from, length = '-', redis.call('XLEN', key)\n"
    "while what == 'minid' or length > tonumber(ARGV[3]) do\n"
    "  local entry = redis.call('XRANGE', key, from, '+', 'COUNT', 1)[1]\n"
    "  if not entry or (what == 'minid' and padded(entry[1]) >= padded(ARGV[3])) then "
    "break end\n"
    "  if release(entry[1]) then\n"
    "    length = length - 1\n"
    "    if policy == 'acked' then redis.call('XDEL', key, entry[1]) end\n"
    "  end\n"
    "  from = '(' .. entry[1]\n"
    "end\n"
    "if policy == 'delref' then redis.call('XTRIM', key, what, ARGV[3]) end\n";

static void add_delete_script_args(struct translation *t, struct bytes key, struct bytes policy)
{
    TRANSLATE_ADD_ARGS(t, BYTES_OF("EVAL"), BYTES_OF(delete_script), BYTES_OF("1"), key, policy);
}

static bool is_reference_policy(struct bytes word)
{
    return bytes_equal_nocase(word, "keepref") || bytes_equal_nocase(word, "delref") ||
           bytes_equal_nocase(word, "acked");
}

struct trim_options {
    struct bytes strategy, threshold; /* `strategy` is MAXLEN, MINID or empty. */
    struct bytes policy;
    bool is_idempotent; /* XADD has the option IDMP or IDMPAUTO of Redis 8.6. */
    uint32_t end;       /* The index of the first argument after the options. */
};

/* Parses the options of XADD or XTRIM. A master replaces approximate trimming with the exact
 * result, and its replicas ignore LIMIT. NOMKSTREAM does not matter, because the entry was
 * added. */
static struct trim_options parse_trim_options(const struct bytes *args, uint32_t n_args)
{
    struct trim_options o = {.policy = BYTES_OF("keepref"), .end = 2};

    for (uint32_t i = 2; i < n_args; o.end = ++i) {
        const struct bytes word = args[i];
        const bool is_idmp = bytes_equal_nocase(word, "idmp");
        if (is_reference_policy(word)) {
            o.policy = word;
        } else if (is_idmp || bytes_equal_nocase(word, "idmpauto")) {
            o.is_idempotent = true;
            i += 1 + is_idmp;
        } else if (bytes_equal_nocase(word, "limit")) {
            i++;
        } else if (i + 1 < n_args &&
                   (bytes_equal_nocase(word, "maxlen") || bytes_equal_nocase(word, "minid"))) {
            i += 1u + (i + 2 < n_args && (bytes_equal(args[i + 1], BYTES_OF("=")) ||
                                          bytes_equal(args[i + 1], BYTES_OF("~"))));
            o.strategy = word;
            o.threshold = args[i];
        } else if (!bytes_equal_nocase(word, "nomkstream")) {
            break;
        }
    }
    return o;
}

const char *translate_xadd_or_xtrim(struct translation *t, const struct bytes *args,
                                    uint32_t n_args)
{
    const struct trim_options o = parse_trim_options(args, n_args);
    const bool is_xadd = bytes_equal_nocase(args[0], "xadd");
    const bool needs_script = o.strategy.len > 0 && !bytes_equal_nocase(o.policy, "keepref");

    if (is_xadd ? o.end >= n_args : o.end != n_args) return TRANSLATE_SYNTAX_ERROR;
    /* A master replaces `*` with the new id, unless the entry was a duplicate. */
    if (is_xadd && o.is_idempotent && bytes_equal(args[o.end], BYTES_OF("*"))) return NULL;
    if (is_xadd || !needs_script) {
        translate_add_args(t, args, 2);
        if (o.strategy.len > 0 && !needs_script) TRANSLATE_ADD_ARGS(t, o.strategy, o.threshold);
        translate_add_args(t, args + o.end, n_args - o.end);
        const char *error = translate_finish_command(t);
        if (error != NULL || !needs_script) return error;
    }
    add_delete_script_args(t, args[1], o.policy);
    TRANSLATE_ADD_ARGS(t, o.strategy, o.threshold);
    return translate_finish_command(t);
}

const char *translate_xdelex_or_xackdel(struct translation *t, const struct bytes *args,
                                        uint32_t n_args)
{
    const bool acknowledges = bytes_equal_nocase(args[0], "xackdel");
    struct bytes policy = BYTES_OF("keepref");
    uint32_t first = 0;
    int64_t n = 0;

    for (uint32_t i = 2 + acknowledges; i < n_args; i++) {
        if (is_reference_policy(args[i])) {
            policy = args[i];
            continue;
        }
        first = i + 2;
        if (!bytes_equal_nocase(args[i], "ids") || first >= n_args || !parse_i64(args[i + 1], &n) ||
            n < 1 || n > n_args - first)
            return TRANSLATE_SYNTAX_ERROR;
        i += 1 + (uint32_t)n;
    }
    add_delete_script_args(t, args[1], policy);
    if (acknowledges)
        TRANSLATE_ADD_ARGS(t, BYTES_OF("ack"), args[2]);
    else
        TRANSLATE_ADD_ARGS(t, BYTES_OF("ids"));
    translate_add_args(t, args + first, (uint32_t)n);
    return translate_finish_command(t);
}
