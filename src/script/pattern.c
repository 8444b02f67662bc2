/* SPDX-License-Identifier: Apache-2.0 */
/* A backtracking matcher for Lua patterns that counts its work as steps; see pattern.h. */
#include "script/pattern.h"

#include <lauxlib.h>

#include "script/sandbox.h"

enum {
    /* Maximum number of captures in a pattern. The 32-bit mask `open_captures` in struct
     * match_state has one bit per capture. */
    CAPTURES_MAX = 32,
    BACKTRACK_POINTS_MAX = 60,
    EXAMINED_BYTES_PER_STEP = 4, /* Examining a byte costs about a quarter of a Lua instruction. */
    UNCHARGED_BYTES_MAX = 8 * 1024,
};

/* The `len` of a position capture `()`, which captures an offset instead of text. */
#define POSITION_CAPTURE SIZE_MAX

struct capture {
    const char *at;
    size_t len;
};

/* A backtracking point: a repeated pattern item (`*`, `+`, `-` or `?`) that could match
 * fewer or more bytes if the rest of the pattern fails. A match passes each item only
 * once, so there is at most one backtracking point per item. */
struct backtrack_point {
    const char *item, *item_end;
    const char *at; /* Text position at which the rest of the pattern was last tried. */
    /* For a greedy repetition, which backtracks by giving up bytes: the earliest text
     * position to which `at` may move back. NULL for the lazy repetition `-`, which
     * backtracks by moving `at` forward. */
    const char *min_at;
    uint32_t n_captures, open_captures;
};

struct match_state {
    lua_State *L;
    const char *text, *text_end;
    const char *pattern, *pattern_end;
    bool plain;            /* Treat the pattern as literal text. */
    bool anchored;         /* The match must begin at the start position (`^`). */
    const char *from, *to; /* Start and end of the matched text. */
    size_t uncharged_bytes;
    uint32_t n_captures, n_backtrack_points;
    uint32_t open_captures; /* Bit mask of the captures that are not closed yet. */
    struct capture captures[CAPTURES_MAX];
    struct backtrack_point backtrack_points[BACKTRACK_POINTS_MAX];
};

static void charge_examined_bytes(struct match_state *m, size_t n_bytes)
{
    m->uncharged_bytes += n_bytes;
    if (m->uncharged_bytes < UNCHARGED_BYTES_MAX) return;
    sandbox_charge_steps(m->L, m->uncharged_bytes / EXAMINED_BYTES_PER_STEP);
    m->uncharged_bytes = 0;
}

/* Returns the end of the character class that starts at `p`: `a`, `.`, `%a` or
 * `[...]`. */
static const char *class_end(const struct match_state *m, const char *p)
{
    const char first = *p++;

    if (m->plain) return p;
    if (first == '%') {
        if (p == m->pattern_end) luaL_error(m->L, "malformed pattern (ends with '%%')");
        return p + 1;
    }
    if (first != '[') return p;
    if (p < m->pattern_end && *p == '^') p++;
    /* The first character of a set may be `]`. Reading `*p` at the end of the pattern is
     * safe, because Lua strings end with a zero byte. */
    do {
        if (p == m->pattern_end) luaL_error(m->L, "malformed pattern (missing ']')");
        if (*p++ == '%' && p < m->pattern_end) p++;
    } while (*p != ']');
    return p + 1;
}

/* Returns whether `c` is in the class `%name`, such as `%a`. Always uses the C locale. */
static bool is_in_named_class(uint8_t c, char name)
{
    const char lower = (char)(name | 0x20);
    const uint8_t folded = c | 0x20;
    const bool letter = folded >= 'a' && folded <= 'z', digit = c >= '0' && c <= '9';
    bool in;

    switch (lower) {
    case 'a': in = letter; break;
    case 'c': in = c < ' ' || c == 127; break;
    case 'd': in = digit; break;
    case 'l': in = letter && c == folded; break;
    case 'p': in = c > ' ' && c < 127 && !letter && !digit; break;
    case 's': in = c == ' ' || (c >= '\t' && c <= '\r'); break;
    case 'u': in = letter && c != folded; break;
    case 'w': in = letter || digit; break;
    case 'x': in = digit || (letter && folded <= 'f'); break;
    case 'z': in = c == 0; break;
    default: return c == (uint8_t)name;
    }
    return in == (name == lower);
}

/* Returns whether `c` is in the set [p, end). That range includes the set's brackets. */
static bool is_in_bracket_set(uint8_t c, const char *p, const char *end)
{
    const bool is_negated = p[1] == '^';

    end--;
    for (p += is_negated ? 2 : 1; p < end; p++) {
        if (*p == '%') {
            if (is_in_named_class(c, *++p)) return !is_negated;
        } else if (p[1] == '-' && p + 2 < end) {
            p += 2;
            if ((uint8_t)p[-2] <= c && c <= (uint8_t)*p) return !is_negated;
        } else if ((uint8_t)*p == c) {
            return !is_negated;
        }
    }
    return is_negated;
}

static bool is_in_class(struct match_state *m, uint8_t c, const char *p, const char *end)
{
    charge_examined_bytes(m, (size_t)(end - p));
    if (m->plain) return c == (uint8_t)*p;
    switch (*p) {
    case '.': return true;
    case '%': return is_in_named_class(c, p[1]);
    case '[': return is_in_bracket_set(c, p, end);
    default: return c == (uint8_t)*p;
    }
}

static bool next_byte_matches(struct match_state *m, const char *s, const char *p, const char *end)
{
    return s < m->text_end && is_in_class(m, (uint8_t)*s, p, end);
}

/* Matches one character class with an optional repetition suffix, and advances `*s` and `*p`. Takes
 * the longest repetition first, or the shortest for `-`, and records a backtracking point. Returns
 * false on a mismatch. */
static bool match_repeated(struct match_state *m, const char **s, const char **p)
{
    const char *item = *p, *end = class_end(m, item);
    const char quantifier = !m->plain && end < m->pattern_end ? *end : 0;
    const bool repeated = quantifier == '*' || quantifier == '+' || quantifier == '-' ||
                          quantifier == '?';

    *p = end + repeated;
    if (!repeated || quantifier == '+') {
        if (!next_byte_matches(m, *s, item, end)) return false;
        ++*s;
        if (!repeated) return true;
    }
    const char *min_at = *s;
    if (quantifier != '-')
        while (next_byte_matches(m, *s, item, end)) {
            ++*s;
            if (quantifier == '?') break;
        }
    if (quantifier != '-' && *s == min_at) return true;
    /* Keep this error text the same in all versions of sennit. A Lua function for
     * `CONFLICT merge` can catch the error and return the text as a value, and all
     * replicas must get the same value. */
    if (m->n_backtrack_points == BACKTRACK_POINTS_MAX)
        return luaL_error(m->L, "pattern has more than %d repeated items", BACKTRACK_POINTS_MAX);
    m->backtrack_points[m->n_backtrack_points++] = (struct backtrack_point){
        item, end, *s, quantifier == '-' ? NULL : min_at, m->n_captures, m->open_captures,
    };
    return true;
}

/* Resumes matching at the most recent backtracking point that has an untried alternative. Returns
 * false if no alternative is left. */
static bool backtrack(struct match_state *m, const char **s, const char **p)
{
    while (m->n_backtrack_points > 0) {
        struct backtrack_point *c = &m->backtrack_points[m->n_backtrack_points - 1];
        const bool has_alternative = c->min_at == NULL
                                         ? next_byte_matches(m, c->at, c->item, c->item_end)
                                         : c->at > c->min_at;
        if (has_alternative) {
            c->at += c->min_at == NULL ? 1 : -1;
            m->n_captures = c->n_captures;
            m->open_captures = c->open_captures;
            *s = c->at;
            *p = c->item_end + 1;
            return true;
        }
        m->n_backtrack_points--;
    }
    return false;
}

static bool begin_capture(struct match_state *m, const char *s, const char **p)
{
    const bool is_position = (*p)[1] == ')';

    if (m->n_captures == CAPTURES_MAX) return luaL_error(m->L, "too many captures");
    if (!is_position) m->open_captures |= 1u << m->n_captures;
    m->captures[m->n_captures++] = (struct capture){s, POSITION_CAPTURE};
    *p += is_position ? 2 : 1;
    return true;
}

static bool end_capture(struct match_state *m, const char *s, const char **p)
{
    if (m->open_captures == 0) return luaL_error(m->L, "invalid pattern capture");
    const int last = 31 - __builtin_clz(m->open_captures);
    m->open_captures &= ~(1u << last);
    m->captures[last].len = (size_t)(s - m->captures[last].at);
    ++*p;
    return true;
}

/* Matches a back-reference such as `%1`, which repeats the text of an earlier capture. */
static bool match_back_reference(struct match_state *m, const char **s, const char **p)
{
    const uint32_t i = (uint32_t)((*p)[1] - '1');

    if (i >= m->n_captures || (m->open_captures & 1u << i) != 0)
        return luaL_error(m->L, "invalid capture index");
    const struct capture c = m->captures[i];
    *p += 2;
    if (c.len > (size_t)(m->text_end - *s)) return false;
    charge_examined_bytes(m, c.len);
    if (memcmp(*s, c.at, c.len) != 0) return false;
    *s += c.len;
    return true;
}

/* Matches `%bxy`: text that starts with x and ends with the balancing y. */
static bool match_balanced(struct match_state *m, const char **s, const char **p)
{
    if (m->pattern_end - *p < 4) return luaL_error(m->L, "unbalanced pattern");
    const char begin = (*p)[2], end = (*p)[3];
    if (*s == m->text_end || **s != begin) return false;

    *p += 4;
    size_t depth = 1;
    for (const char *at = *s + 1; at < m->text_end; at++) {
        charge_examined_bytes(m, 1);
        if (*at == end) {
            if (--depth > 0) continue;
            *s = at + 1;
            return true;
        }
        if (*at == begin) depth++;
    }
    return false;
}

/* Matches the frontier `%f[set]`: a position where the previous byte is not in the set
 * and the next byte is. Both ends of the text count as a zero byte. */
static bool match_frontier(struct match_state *m, const char *s, const char **p)
{
    const char *set = *p + 2;

    if (set == m->pattern_end || *set != '[')
        return luaL_error(m->L, "missing '[' after '%%f' in pattern");
    const char *end = class_end(m, set);
    *p = end;
    return !is_in_class(m, s == m->text ? 0 : (uint8_t)s[-1], set, end) &&
           is_in_class(m, (uint8_t)*s, set, end);
}

static bool match_item(struct match_state *m, const char **s, const char **p)
{
    if (m->plain) return match_repeated(m, s, p);
    switch (**p) {
    case '(': return begin_capture(m, *s, p);
    case ')': return end_capture(m, *s, p);
    case '$':
        if (*p + 1 < m->pattern_end) break;
        ++*p;
        return *s == m->text_end;
    case '%':
        if ((*p)[1] == 'b') return match_balanced(m, s, p);
        if ((*p)[1] == 'f') return match_frontier(m, *s, p);
        if ((*p)[1] >= '0' && (*p)[1] <= '9') return match_back_reference(m, s, p);
        break;
    default: break;
    }
    return match_repeated(m, s, p);
}

static bool match_at(struct match_state *m, const char *s)
{
    const char *p = m->pattern;

    m->from = s;
    m->n_captures = m->n_backtrack_points = m->open_captures = 0;
    while (p < m->pattern_end)
        if (!match_item(m, &s, &p) && !backtrack(m, &s, &p)) return false;
    m->to = s;
    return true;
}

/* Searches for the first match at or after `s`. Returns whether there is a match. */
static bool find_first_match(struct match_state *m, const char *s)
{
    bool found;

    while (!(found = match_at(m, s)) && s < m->text_end && !m->anchored)
        s++;
    sandbox_charge_steps(m->L, m->uncharged_bytes / EXAMINED_BYTES_PER_STEP);
    m->uncharged_bytes = 0;
    return found;
}

/* Initializes `m` with the strings at the Lua stack indexes `text` and `pattern`. */
static void init_match_state(lua_State *L, struct match_state *m, int text, int pattern)
{
    size_t len;

    m->L = L;
    m->text = luaL_checklstring(L, text, &len);
    m->text_end = m->text + len;
    m->pattern = luaL_checklstring(L, pattern, &len);
    m->pattern_end = m->pattern + len;
    sandbox_charge_unless_legacy(L, len / SANDBOX_COPIED_BYTES_PER_STEP);
    m->plain = m->anchored = false;
    m->uncharged_bytes = 0;
}

static void parse_anchor(struct match_state *m)
{
    m->anchored = !m->plain && *m->pattern == '^';
    m->pattern += m->anchored;
}

static void push_capture(const struct match_state *m, uint32_t i)
{
    /* A pattern without captures yields the whole match. */
    struct capture c = {m->from, (size_t)(m->to - m->from)};

    if (i < m->n_captures) {
        if ((m->open_captures & 1u << i) != 0) luaL_error(m->L, "unfinished capture");
        c = m->captures[i];
    } else if (i > 0) {
        luaL_error(m->L, "invalid capture index");
    }
    if (c.len == POSITION_CAPTURE)
        lua_pushinteger(m->L, c.at - m->text + 1);
    else
        lua_pushlstring(m->L, c.at, c.len);
}

static int push_captures(const struct match_state *m, uint32_t n)
{
    luaL_checkstack(m->L, (int)n, "too many captures");
    for (uint32_t i = 0; i < n; i++)
        push_capture(m, i);
    return (int)n;
}

static int push_match_results(const struct match_state *m)
{
    return push_captures(m, m->n_captures > 0 ? m->n_captures : 1);
}

/* Returns the position at which the search starts, from the optional third Lua argument.
 * That argument counts from 1, or from the end of the text if negative. */
static const char *search_start_position(const struct match_state *m)
{
    sandbox_charge_unless_legacy(m->L, sandbox_number_parse_steps(m->L, 3));
    const lua_Integer at = luaL_optinteger(m->L, 3, 1);
    const size_t len = (size_t)(m->text_end - m->text), back = 0 - (size_t)at;

    if (at > 0) return m->text + ((size_t)at - 1 < len ? (size_t)at - 1 : len);
    return back > 0 && back <= len ? m->text_end - back : m->text;
}

int pattern_find(lua_State *L)
{
    struct match_state m;

    init_match_state(L, &m, 1, 2);
    m.plain = lua_toboolean(L, 4) || strpbrk(m.pattern, "^$*+?.([%-") == NULL;
    parse_anchor(&m);
    if (!find_first_match(&m, search_start_position(&m))) return 0;
    lua_pushinteger(L, m.from - m.text + 1);
    lua_pushinteger(L, m.to - m.text);
    return 2 + push_captures(&m, m.n_captures);
}

int pattern_match(lua_State *L)
{
    struct match_state m;

    init_match_state(L, &m, 1, 2);
    parse_anchor(&m);
    return find_first_match(&m, search_start_position(&m)) ? push_match_results(&m) : 0;
}

/* The iterator that string.gmatch() returns. The upvalues are the text, the pattern and
 * the offset for the next search. */
static int gmatch_next(lua_State *L)
{
    struct match_state m;

    init_match_state(L, &m, lua_upvalueindex(1), lua_upvalueindex(2));
    const lua_Integer done = lua_tointeger(L, lua_upvalueindex(3));
    if (done > m.text_end - m.text || !find_first_match(&m, m.text + done)) return 0;
    lua_pushinteger(L, m.to - m.text + (m.to == m.from));
    lua_replace(L, lua_upvalueindex(3));
    return push_match_results(&m);
}

int pattern_gmatch(lua_State *L)
{
    luaL_checkstring(L, 1);
    luaL_checkstring(L, 2);
    lua_settop(L, 2);
    lua_pushinteger(L, 0);
    lua_pushcclosure(L, gmatch_next, 3);
    return 1;
}

/* Appends the replacement string of string.gsub(). `%1` to `%9` expand to captures, and
 * `%0` expands to the whole match. */
static void append_replacement_string(const struct match_state *m, luaL_Buffer *b)
{
    size_t len;
    const char *text = lua_tolstring(m->L, 3, &len);

    sandbox_charge_unless_legacy(m->L, len / SANDBOX_PARSED_BYTES_PER_STEP);
    for (size_t i = 0; i < len; i++) {
        if (text[i] != '%') {
            luaL_addchar(b, text[i]);
        } else if (text[++i] == '0') {
            luaL_addlstring(b, m->from, (size_t)(m->to - m->from));
        } else if (text[i] > '0' && text[i] <= '9') {
            push_capture(m, (uint32_t)(text[i] - '1'));
            luaL_addvalue(b);
        } else {
            luaL_addchar(b, text[i]);
        }
    }
}

/* Appends the replacement for one match of string.gsub(). If a replacement function or
 * table yields nil or false, the matched text is kept. */
static void append_replacement(const struct match_state *m, luaL_Buffer *b)
{
    lua_State *L = m->L;

    if (lua_isfunction(L, 3)) {
        lua_pushvalue(L, 3);
        lua_call(L, push_match_results(m), 1);
    } else if (lua_istable(L, 3)) {
        push_capture(m, 0);
        lua_gettable(L, 3);
    } else {
        append_replacement_string(m, b);
        return;
    }
    if (!lua_toboolean(L, -1)) {
        lua_pop(L, 1);
        lua_pushlstring(L, m->from, (size_t)(m->to - m->from));
    } else if (!lua_isstring(L, -1)) {
        luaL_error(L, "invalid replacement value (a %s)", luaL_typename(L, -1));
    }
    luaL_addvalue(b);
}

int pattern_gsub(lua_State *L)
{
    struct match_state m;
    luaL_Buffer b;
    lua_Integer n = 0;

    init_match_state(L, &m, 1, 2);
    parse_anchor(&m);
    sandbox_charge_unless_legacy(L, sandbox_number_parse_steps(L, 4));
    const lua_Integer max_replacements = luaL_optinteger(L, 4, PTRDIFF_MAX);
    luaL_argcheck(L, lua_isstring(L, 3) || lua_istable(L, 3) || lua_isfunction(L, 3), 3,
                  "string/function/table expected");
    lua_settop(L, 3);
    luaL_buffinit(L, &b);

    const char *at = m.text;
    while (n < max_replacements && find_first_match(&m, at)) {
        n++;
        luaL_addlstring(&b, at, (size_t)(m.from - at));
        append_replacement(&m, &b);
        at = m.to;
        if (m.anchored || (m.from == m.to && at == m.text_end)) break;
        if (m.from == m.to) luaL_addchar(&b, *at++);
    }
    luaL_addlstring(&b, at, (size_t)(m.text_end - at));
    luaL_pushresult(&b);
    lua_pushinteger(L, n);
    return 2;
}
