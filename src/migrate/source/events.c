/* SPDX-License-Identifier: Apache-2.0 */
/* Implements events.h. */
#include "migrate/source/events.h"

#include <poll.h>

#include "base/text.h"

#define SETTING "notify-keyspace-events"
/* Matches the channels of both forms of an event, because the setting may be unknown. */
#define PATTERN "__key*@*__:*"

/* The most messages that are read in one call, so that a busy source cannot stall the caller. */
enum { MESSAGES_MAX = 1 << 16 };

/* The index of a letter is its bit in struct event_flags, which the stored position contains. */
static const char letters[] = "$abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

void events_close(struct key_events *e)
{
    source_close(&e->link);
    key_set_clear(&e->changed);
    e->is_subscribe_refused = e->is_read_refused = e->is_write_refused = false;
}

/* ---- the subscription ---- */

void events_subscribe(struct key_events *e, const struct import_source *source)
{
    const struct resp_value *reply;

    if (e->is_subscribe_refused || !source_open(&e->link, &source->target)) return;
    const enum call_result result = INSPECT_CALL(&e->link, &reply, "PSUBSCRIBE", PATTERN);
    e->is_subscribe_refused = result == CALL_REFUSED;
    if (result == CALL_OK)
        resp_client_set_blocking(&e->link.client, false);
    else
        source_close(&e->link);
}

/* Handles a message on the channel "__keyspace@DB__:KEY" or "__keyevent@DB__:EVENT". */
static void handle_event(struct key_events *e, struct bytes channel, struct bytes message)
{
    const bool names_key = bytes_skip_prefix(&channel, "__keyspace@");
    struct bytes number;
    int64_t database;

    if ((!names_key && !bytes_skip_prefix(&channel, "__keyevent@")) ||
        !bytes_pop_until(&channel, '_', &number) || !bytes_skip_prefix(&channel, "_:"))
        return;
    const struct bytes event = names_key ? message : channel;
    if (e->ignores_expiry &&
        (bytes_equal_str(event, "expired") || bytes_equal_str(event, "hexpired")))
        return;
    /* The import's own DUMP of a deleted key causes the event "keymiss". */
    if (parse_i64(number, &database) && database >= 0 && database <= INT32_MAX &&
        !bytes_equal_str(event, "keymiss"))
        key_set_add(&e->changed, (uint32_t)database, names_key ? channel : message);
}

/* Handles the messages that have arrived. Returns whether more may be waiting. */
static bool read_messages(struct key_events *e)
{
    const struct resp_value *reply;

    for (int i = 0; i < MESSAGES_MAX; i++) {
        if (!resp_client_try_receive(&e->link.client, &reply))
            return source_close_on_error(&e->link);
        if (reply == NULL) return false;
        if (reply->n == 4)
            handle_event(e, value_text(value_array_at(reply, 2)),
                         value_text(value_array_at(reply, 3)));
        else
            e->has_pong = true;
    }
    return true;
}

/* Receives events until the time has passed or, if `stops_at_pong`, until PING is answered. */
static void receive_until(struct key_events *e, uint64_t deadline_ms, bool stops_at_pong)
{
    while (e->link.is_open) {
        const bool has_more = read_messages(e);
        const uint64_t now = clock_ms();
        if (!e->link.is_open || now >= deadline_ms || (stops_at_pong && e->has_pong)) return;
        struct pollfd input = {.fd = e->link.client.transport.fd, .events = POLLIN};
        if (!has_more) poll(&input, 1, (int)(deadline_ms - now));
    }
}

void events_receive(struct key_events *e, unsigned wait_ms)
{
    const uint64_t deadline_ms = clock_ms() + wait_ms;

    receive_until(e, deadline_ms, false);
    const uint64_t now = clock_ms();
    if (now < deadline_ms) sleep_ms((unsigned)(deadline_ms - now));
}

void events_receive_all(struct key_events *e)
{
    if (!e->link.is_open) return;
    e->has_pong = false;
    if (resp_client_send_command(&e->link.client, COMMAND_WORDS("PING")))
        receive_until(e, clock_ms() + CALL_TIMEOUT_MS, true);
    if (!e->has_pong) source_close(&e->link);
}

/* ---- the setting ---- */

static struct event_flags parse_flags(struct bytes text)
{
    struct event_flags flags = {0};

    for (size_t i = 0; i < text.len; i++) {
        const char *letter = memchr(letters, text.at[i], sizeof letters - 1);
        if (letter != NULL) flags.bits |= (uint64_t)1 << (letter - letters);
    }
    return flags;
}

const char *events_format_flags(struct event_flags flags, char text[EVENT_FLAGS_TEXT_MAX])
{
    size_t len = 0;

    for (size_t i = 0; i < sizeof letters - 1; i++)
        if ((flags.bits >> i & 1) != 0) text[len++] = letters[i];
    text[len] = 0;
    return text;
}

static bool has_flags(struct event_flags flags, const char *wanted)
{
    return (parse_flags(bytes_of_str(wanted)).bits & ~flags.bits) == 0;
}

static bool is_complete(struct event_flags flags)
{
    return (has_flags(flags, "K") || has_flags(flags, "E")) &&
           (has_flags(flags, "A") || has_flags(flags, "g$lshzxetd"));
}

static struct event_flags completed(struct event_flags flags)
{
    const char *added = has_flags(flags, "K") ? "A" : "AE";

    return (struct event_flags){flags.bits | parse_flags(bytes_of_str(added)).bits};
}

static enum call_result read_flags(struct import_source *s, struct event_flags *flags)
{
    const struct resp_value *reply;
    const enum call_result result = INSPECT_CALL(s, &reply, "CONFIG", "GET", SETTING);

    if (result != CALL_OK) return result;
    *flags = parse_flags(row_get_text(reply, SETTING));
    return value_map_get(reply, SETTING) != NULL ? CALL_OK : CALL_REFUSED;
}

static enum call_result write_flags(struct import_source *s, struct event_flags flags)
{
    const struct resp_value *reply;
    char text[EVENT_FLAGS_TEXT_MAX];

    return INSPECT_CALL(s, &reply, "CONFIG", "SET", SETTING, events_format_flags(flags, text));
}

/* Sets *is_shared unless the source shows that more events would reach only the import, or clients
 * that have subscribed to exactly those events by name. */
static bool check_other_subscribers(struct import_source *s, bool *is_shared)
{
    const struct resp_value *reply;
    enum call_result result = INSPECT_CALL(s, &reply, "PUBSUB", "NUMPAT");

    *is_shared = true;
    if (result != CALL_OK || reply->integer > 1) return result != CALL_FAILED;
    result = INSPECT_CALL(s, &reply, "PUBSUB", "CHANNELS", "__keyspace@*");
    *is_shared = result != CALL_OK || reply->n > 0;
    return result != CALL_FAILED;
}

bool events_read_setting(struct key_events *e, struct import_source *s, struct event_flags *flags,
                         enum event_setting *out)
{
    const enum call_result result = e->is_read_refused ? CALL_REFUSED : read_flags(s, flags);
    bool is_shared;

    if (result == CALL_FAILED) return false;
    e->is_read_refused = result == CALL_REFUSED;
    if (e->is_read_refused)
        *out = SETTING_UNKNOWN;
    else if (is_complete(*flags))
        *out = SETTING_COMPLETE;
    else if (e->is_write_refused)
        *out = SETTING_FIXED;
    else if (check_other_subscribers(s, &is_shared))
        *out = is_shared ? SETTING_SHARED : SETTING_CHANGEABLE;
    else
        return false;
    return true;
}

bool events_enable(struct key_events *e, struct import_source *s, struct event_flags original)
{
    const enum call_result result = write_flags(s, completed(original));

    e->is_write_refused = result == CALL_REFUSED;
    return result != CALL_FAILED;
}

bool events_restore(struct import_source *s, struct event_flags original)
{
    struct event_flags now;

    if (read_flags(s, &now) != CALL_OK) return false;
    /* The server omits the letters that 'A' implies, so the setting may have fewer letters than
     * the import has set. */
    const bool is_ours = is_complete(now) && (now.bits & ~completed(original).bits) == 0;
    return !is_ours || write_flags(s, original) == CALL_OK;
}
