/* SPDX-License-Identifier: Apache-2.0 */
/* Changes one setting in the text of a config file, for CONFIG REWRITE. All other bytes
 * stay as they are. This code does no I/O.
 *
 *  - If lines set the setting, the last one gets the new value. That line keeps its
 *    indentation, its spelling of the name and its comment.
 *  - If the operator has changed that line since the server read the file, the line
 *    becomes a comment and a new line follows it, so that the operator's value is not
 *    lost.
 *  - Otherwise the new line follows the setting's commented-out line, as in the sample
 *    file, or goes at the end of the file. */
#pragma once

#include "host/config/config.h"

struct config_change {
    enum setting_id id;
    const char *value; /* Written without quotes, so it must not need any. May be empty. */
    /* The config_line_value_hash() of the line as the server last read or wrote it, or 0. */
    uint64_t known_hash;
};

/* Appends `text` with the change applied to `out`. Returns true if an operator's edit was
 * turned into a comment. */
bool config_edit_setting(struct bytes text, const struct config_change *change, struct buf *out);
