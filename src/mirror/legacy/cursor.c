/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the cursor that a shard of the target stores. See legacy.h. */
#include "mirror/legacy/legacy.h"

bool mirror_cursor_parse(struct bytes text, struct mirror_cursor *out)
{
    out->stream = feed_pop_word(&text);
    out->id = feed_pop_word(&text);
    return parse_feed_stream_name(out->stream, &out->name) && out->name.is_raw &&
           feed_id_is_valid(out->id) && out->id.at[0] != '$' && text.len == 0;
}
