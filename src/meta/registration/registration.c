/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes registrations and evaluates the commands that change them. See registration.h. */
#include "meta/registration/registration.h"

#include "base/text.h"
#include "base/utf8.h"
#include "meta/record.h"

enum { KEY_PREFIX_BYTES = 2, DAY_MS = 86400000, FIRST_OPTION = 7 };

static const char *const kind_names[] = {[REGISTRATION_BACKUP] = "backup",
                                         [REGISTRATION_STANDBY] = "standby",
                                         [REGISTRATION_IMPORT] = "import"};

/* ---- the set ---- */

const struct registration *registration_find(const struct registration_set *set, struct bytes name)
{
    for (uint32_t i = 0; i < set->n; i++)
        if (bytes_equal(meta_text_bytes(&set->at[i].name), name)) return &set->at[i];
    return NULL;
}

bool registration_put(struct registration_set *set, const struct registration *r)
{
    registration_remove(set, meta_text_bytes(&r->name));
    if (set->n == REGISTRATIONS_MAX) return false;

    uint32_t at = set->n++;
    for (; at > 0 && strcmp(set->at[at - 1].name.at, r->name.at) > 0; at--)
        set->at[at] = set->at[at - 1];
    set->at[at] = *r;
    return true;
}

void registration_remove(struct registration_set *set, struct bytes name)
{
    const struct registration *r = registration_find(set, name);

    if (r == NULL) return;
    const size_t at = (size_t)(r - set->at);
    memmove(set->at + at, set->at + at + 1, (--set->n - at) * sizeof *r);
}

const struct registration *registration_find_oldest(const struct registration_set *set)
{
    const struct registration *oldest = NULL;

    for (const struct registration *r = set->at; r < set->at + set->n; r++)
        if (r->kind != REGISTRATION_IMPORT && strcmp(r->name.at, REGISTRATION_MIRROR_FROM) != 0 &&
            (oldest == NULL || r->retain_from_ms < oldest->retain_from_ms))
            oldest = r;
    return oldest;
}

const char *registration_kind_name(const struct registration *r)
{
    return kind_names[r->kind];
}

bool registration_is_stopped(const struct registration *r, struct wall_time now)
{
    /* A report from the future shows that the clock was set back, not that the job runs. */
    return now.ms - r->reported_ms > REGISTRATION_STOPPED_MS ||
           r->reported_ms - now.ms > REGISTRATION_STOPPED_MS;
}

const struct private_names_copy *registration_problem(const struct registration *r)
{
    return r->problem.len > 0 ? &r->problem : &r->difference;
}

bool registration_is_unverified(const struct registration *r, struct wall_time now)
{
    return r->verify_every_ms > 0 &&
           (now.ms - r->awaited_since_ms) / REGISTRATION_OVERDUE_INTERVALS > r->verify_every_ms;
}

/* ---- records ---- */

static bool is_valid_name(struct bytes name)
{
    return name.len > 0 && name.len <= META_ADDRESS_MAX && utf8_is_printable(name);
}

void registration_encode(struct buf *out, const struct registration *r)
{
    buf_put_u8(out, RECORD_VERSION);
    buf_put_blob(out, meta_text_bytes(&r->name));
    buf_put_u8(out, (uint8_t)r->kind);
    buf_put_u64(out, (uint64_t)r->time_ms);
    buf_put_u64(out, (uint64_t)r->retain_from_ms);
    buf_put_u64(out, (uint64_t)r->reported_ms);
    buf_put_blob(out, private_names_copy_for(&r->problem, VIEWER_CLUSTER));
    buf_put_blob(out, private_names_copy_for(&r->warning, VIEWER_CLUSTER));
    if (r->awaited_since_ms == 0 && r->difference.len == 0 && r->exception.len == 0) return;
    buf_put_u64(out, (uint64_t)r->verified_ms);
    buf_put_u64(out, (uint64_t)r->verify_every_ms);
    buf_put_u64(out, (uint64_t)r->awaited_since_ms);
    buf_put_blob(out, private_names_copy_for(&r->difference, VIEWER_CLUSTER));
    buf_put_blob(out, private_names_copy_for(&r->exception, VIEWER_CLUSTER));
}

static bool get_time_ms(struct cursor *in, int64_t *out)
{
    return get_timestamp(in, out) && *out <= INT64_MAX / 2;
}

static bool get_text(struct cursor *in, struct private_names_copy *out)
{
    struct bytes text;

    if (!get_blob(in, &text) || text.len > META_ADDRESS_MAX) return false;
    private_names_copy_set(out, text);
    return true;
}

bool registration_decode(struct bytes value, struct registration *out)
{
    struct cursor in = cursor_of(value);
    struct bytes name;
    uint8_t kind;

    *out = (struct registration){0};
    if (!record_check_version(&in) || !get_blob(&in, &name) || !get_u8(&in, &kind) ||
        !get_time_ms(&in, &out->time_ms) || !get_time_ms(&in, &out->retain_from_ms) ||
        !get_time_ms(&in, &out->reported_ms) || !get_text(&in, &out->problem) ||
        !get_text(&in, &out->warning))
        return false;
    if (cursor_remaining(&in) > 0 &&
        (!get_time_ms(&in, &out->verified_ms) || !get_time_ms(&in, &out->verify_every_ms) ||
         !get_time_ms(&in, &out->awaited_since_ms) || !get_text(&in, &out->difference) ||
         !get_text(&in, &out->exception)))
        return false;
    if (cursor_remaining(&in) > 0 || !is_valid_name(name) || kind < REGISTRATION_BACKUP ||
        kind > REGISTRATION_IMPORT)
        return false;
    out->kind = (enum registration_kind)kind;
    meta_text_set(&out->name, name);
    return true;
}

bool registration_parse_key(struct bytes key, struct bytes *name)
{
    if (!bytes_start_with(key, "b/")) return false;
    *name = (struct bytes){key.at + KEY_PREFIX_BYTES, key.len - KEY_PREFIX_BYTES};
    return true;
}

static struct bytes format_key(uint8_t out[KEY_PREFIX_BYTES + META_ADDRESS_MAX],
                               const struct registration *r)
{
    out[0] = 'b';
    out[1] = '/';
    memcpy(out + KEY_PREFIX_BYTES, r->name.at, r->name.len);
    return (struct bytes){out, KEY_PREFIX_BYTES + (size_t)r->name.len};
}

/* ---- commands ---- */

/* Returns the kind with this name, or 0. */
static enum registration_kind parse_kind(struct bytes name)
{
    for (enum registration_kind kind = REGISTRATION_BACKUP; kind <= REGISTRATION_IMPORT; kind++)
        if (bytes_equal_nocase(name, kind_names[kind])) return kind;
    return 0;
}

/* Returns the error for invalid arguments of BACKUP REPORT, or else sets `time_ms`. */
static const char *check_report(const struct bytes *args, uint32_t n_args, struct wall_time now,
                                int64_t *time_ms)
{
    if (n_args < 5 || (n_args > FIRST_OPTION && (n_args - FIRST_OPTION) % 2 != 0))
        return "ERR wrong number of arguments for 'backup|report' command";
    if (!is_valid_name(args[2])) return "ERR the name must be 1 to 255 bytes of printable UTF-8";
    if (parse_kind(args[3]) == 0) return "ERR the kind must be 'backup', 'standby' or 'import'";
    /* After the cluster time was set back, a job must be able to report that as its problem. */
    const int64_t max_ms = n_args > 5 && args[5].len > 0 ? INT64_MAX / 2 : now.ms + DAY_MS;
    if (!parse_i64(args[4], time_ms) || *time_ms < 0 || *time_ms > max_ms)
        return "ERR the time must be 0, or a Unix time in milliseconds that is not in the future";
    return NULL;
}

static void set_truncated_text(struct private_names_copy *out, struct bytes text)
{
    if (text.len > META_ADDRESS_MAX) text.len = META_ADDRESS_MAX;
    private_names_copy_set(out, text);
}

/* Applies one option of BACKUP REPORT. Returns false if the option is invalid. */
static bool apply_option(struct registration *r, struct bytes name, struct bytes value)
{
    int64_t ms = 0;
    const bool is_ms = parse_i64(value, &ms) && ms >= 0 && ms <= INT64_MAX / 2;

    if (bytes_equal_nocase(name, "except")) {
        set_truncated_text(&r->exception, value);
    } else if (bytes_equal_nocase(name, "difference") && value.len > 0) {
        set_truncated_text(&r->difference, value);
    } else if (bytes_equal_nocase(name, "verify-every") && is_ms) {
        if (ms != r->verify_every_ms) r->awaited_since_ms = r->reported_ms;
        r->verify_every_ms = ms;
    } else if (bytes_equal_nocase(name, "verified") && is_ms && ms <= r->reported_ms + DAY_MS) {
        /* A job repeats its last result, which must not clear another process's later finding. */
        if (ms == r->verified_ms) return true;
        r->verified_ms = ms;
        r->awaited_since_ms = r->reported_ms;
        r->difference.len = 0;
    } else {
        return false;
    }
    return true;
}

/* Copies the fields that a report keeps unless it has their options. */
static void keep_options(struct registration *r, const struct registration *old)
{
    if (r->time_ms == old->time_ms) r->exception = old->exception;
    r->verified_ms = old->verified_ms;
    r->verify_every_ms = old->verify_every_ms;
    r->awaited_since_ms = old->awaited_since_ms;
    r->difference = old->difference;
}

bool registration_has_options(uint32_t n_args)
{
    return n_args > FIRST_OPTION;
}

bool registration_parse_report(const struct registration_set *set, const struct bytes *args,
                               uint32_t n_args, struct wall_time now, struct registration *out,
                               struct reply *reply)
{
    int64_t time_ms = 0;
    const char *error = check_report(args, n_args, now, &time_ms);

    if (error != NULL) {
        reply_error(reply, error);
        return false;
    }
    const struct registration *old = registration_find(set, args[2]);
    /* Replacing a backup or a standby would release the logs that the job needs. */
    if (old != NULL && old->kind != REGISTRATION_IMPORT &&
        parse_kind(args[3]) == REGISTRATION_IMPORT) {
        reply_error(reply, "ERR a backup or a standby has this name; use another name");
        return false;
    }
    *out = (struct registration){.kind = parse_kind(args[3]),
                                 .time_ms = time_ms,
                                 .retain_from_ms = time_ms != 0 && time_ms < now.ms ? time_ms
                                                                                    : now.ms,
                                 .reported_ms = now.ms};
    if (time_ms == 0 && old != NULL) out->retain_from_ms = old->retain_from_ms;
    meta_text_set(&out->name, args[2]);
    if (n_args > 5) set_truncated_text(&out->problem, args[5]);
    if (n_args > 6) set_truncated_text(&out->warning, args[6]);
    if (old != NULL && old->kind == out->kind) keep_options(out, old);
    for (uint32_t i = FIRST_OPTION; i < n_args; i += 2)
        if (!apply_option(out, args[i], args[i + 1])) {
            reply_error(reply, "ERR invalid option: expected EXCEPT text, DIFFERENCE text, "
                               "VERIFIED time-ms or VERIFY-EVERY ms");
            return false;
        }
    return true;
}

static void eval_report(const struct registration_set *set, const struct registration *r,
                        struct meta_change *out, struct reply *reply)
{
    const bool is_new = registration_find(set, meta_text_bytes(&r->name)) == NULL;
    const uint32_t limit = r->kind == REGISTRATION_IMPORT ? REGISTRATIONS_MAX_FOR_IMPORT
                                                          : REGISTRATIONS_MAX;
    uint8_t key[KEY_PREFIX_BYTES + META_ADDRESS_MAX];
    struct buf value = buf_new(out->effects->mem);

    if (is_new && set->n >= limit) {
        reply_errorf(reply,
                     "ERR too many registered backups and standbys: at most %u; see BACKUP "
                     "LIST, and remove one with BACKUP UNREGISTER",
                     limit);
        return;
    }
    registration_encode(&value, r);
    record_put_encoded(out->effects, format_key(key, r), &value, is_new);
    reply_ok(reply);
}

void meta_eval_backup_command(const struct registration_set *set, const struct bytes *args,
                              uint32_t n_args, struct wall_time now, struct meta_change *out,
                              struct reply *reply)
{
    uint8_t key[KEY_PREFIX_BYTES + META_ADDRESS_MAX];
    struct registration report;

    if (n_args != 3 || !bytes_equal_nocase(args[1], "unregister")) {
        if (registration_parse_report(set, args, n_args, now, &report, reply))
            eval_report(set, &report, out, reply);
        return;
    }
    const struct registration *r = registration_find(set, args[2]);
    if (r != NULL) record_delete(out->effects, format_key(key, r));
    reply_int(reply, r != NULL);
}
